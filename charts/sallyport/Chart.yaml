apiVersion: v2
name: sallyport
description: Highly available egress gateway that gives selected pods a static egress IP.
type: application
# `make dist` replaces both with the version of the Git tag. No release has this version, so a chart from the checkout
# never defaults to the image of an older release.
version: 0.0.0-dev
appVersion: 0.0.0-dev
# The CRD's rules call isIP and isCIDR, which the API server knows from 1.31 on.
kubeVersion: ">=1.31.0-0"
home: https://github.com/sallyport/sallyport
sources:
  - https://github.com/sallyport/sallyport
keywords: [egress, gateway, vip, snat, egress ip]
maintainers:
  - name: The Sallyport authors
    url: https://github.com/sallyport/sallyport
