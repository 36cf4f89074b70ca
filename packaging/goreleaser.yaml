# The programs, archives, packages, SBOMs and krew manifest. dist.sh runs GoReleaser with this file, and sets the variables.
version: 2
project_name: sallyport
dist: dist/work/goreleaser
snapshot:
  version_template: "{{ .Env.VERSION }}"
checksum:
  disable: true # dist.sh also covers the image and the chart

builds:
  - &build
    id: sallyport
    main: ./cmd/sallyport
    binary: sallyport
    env: [CGO_ENABLED=0]
    goos: [linux]
    goarch: [amd64, arm64]
    flags: [-trimpath, -buildvcs=false]
    ldflags: ["-s -w -X main.release={{ .Version }}"]
    mod_timestamp: "{{ .Env.SOURCE_DATE_EPOCH }}"
  - <<: *build
    id: sallyport-cni
    main: ./cmd/sallyport-cni
    binary: sallyport-cni
  - <<: *build
    id: sallyport-cloud
    main: ./cmd/sallyport-cloud
    binary: sallyport-cloud
  - <<: *build
    id: kubectl-sallyport
    binary: kubectl-sallyport
    goos: [linux, darwin, windows]

archives:
  - id: sallyport
    ids: [sallyport, sallyport-cni, sallyport-cloud]
    builds_info: &file {owner: root, group: root, mtime: "{{ .Env.COMMIT_DATE }}"}
    files:
      - {src: LICENSE, info: *file}
      - {src: "dist/work/completions/*", dst: completions, strip_parent: true, info: *file}
      - {src: "packaging/linux/*.service", dst: systemd, strip_parent: true, info: *file}
      - {src: packaging/linux/env, dst: systemd, strip_parent: true, info: *file}
  - id: kubectl-sallyport
    ids: [kubectl-sallyport]
    name_template: "kubectl-sallyport_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    builds_info: *file
    files:
      - {src: LICENSE, info: *file}
    format_overrides:
      - {goos: windows, formats: [zip]}

nfpms:
  - ids: [sallyport, sallyport-cni, sallyport-cloud]
    formats: [deb, rpm]
    maintainer: The Sallyport authors
    homepage: https://github.com/sallyport/sallyport
    description: Highly available egress gateway that gives selected pods a static egress IP
    license: Apache-2.0
    section: net
    mtime: "{{ .Env.COMMIT_DATE }}"
    suggests: [iptables, ipset]
    rpm: {buildhost: sallyport}
    contents:
      - {src: "packaging/linux/*.service", dst: /usr/lib/systemd/system/, file_info: &text {mode: 0644}}
      # postinstall.sh copies the settings. As a conffile, each change to them would make dpkg ask on every host.
      - {src: packaging/linux/env, dst: /usr/share/sallyport/env, file_info: *text}
      # The installed package owns this file, and rpm would remove it in an upgrade to a package that does not.
      - {dst: /etc/sallyport/env, type: ghost, packager: rpm, file_info: *text}
      - {dst: /etc/sallyport, type: dir, file_info: &directory {mode: 0755}}
      - {dst: /etc/sallyport/cluster, type: dir, file_info: *directory}
      - {dst: /usr/share/sallyport, type: dir, file_info: *directory}
      - {dst: /usr/share/doc/sallyport, type: dir, file_info: *directory}
      - {src: LICENSE, dst: /usr/share/doc/sallyport/copyright, file_info: *text}
      - {src: dist/work/completions/sallyport.bash, dst: /usr/share/bash-completion/completions/sallyport, file_info: *text}
      - {src: dist/work/completions/sallyport.fish, dst: /usr/share/fish/vendor_completions.d/sallyport.fish, file_info: *text}
      - {src: dist/work/completions/sallyport.zsh, dst: /usr/share/zsh/vendor-completions/_sallyport, packager: deb, file_info: *text}
      - {src: dist/work/completions/sallyport.zsh, dst: /usr/share/zsh/site-functions/_sallyport, packager: rpm, file_info: *text}
    scripts:
      postinstall: packaging/linux/postinstall.sh
      preremove: packaging/linux/preremove.sh
      postremove: packaging/linux/postremove.sh

sboms:
  - artifacts: archive
    documents: ["{{ .ArtifactName }}.spdx.json"]

krews:
  - name: sallyport
    ids: [kubectl-sallyport]
    skip_upload: true
    repository: {owner: sallyport, name: krew-index}
    url_template: "{{ .Env.DOWNLOADS }}/v{{ .Version }}/{{ .ArtifactName }}"
    homepage: https://github.com/sallyport/sallyport
    short_description: Inspect the Sallyport egress gateway
    description: Shows the status of a Sallyport installation, checks it for faults, and traces the path of a pod's packets.
