# Helm values for gateways in three racks, whose nodes have no BGP speaker.
gateway:
  vips: ["198.51.100.10,routed", "2001:db8:100::10,routed"]
  bgp:
    asn: 65100
    peers:   # the routers of all racks
      - {address: 10.0.1.1, asn: 65001}
      - {address: 10.0.2.1, asn: 65002}
      - {address: 10.0.3.1, asn: 65003}
      - {address: "2001:db8:0:1::1", asn: 65001}
      - {address: "2001:db8:0:2::1", asn: 65002}
      - {address: "2001:db8:0:3::1", asn: 65003}
    cover: [198.51.100.8/29, "2001:db8:100::/64"]
    passwordSecret: bgp   # kubectl -n sallyport create secret generic bgp --from-file=password
