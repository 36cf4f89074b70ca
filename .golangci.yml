version: "2"
run:
  build-tags: [vm]
linters:
  default: standard
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - errorlint
    - forbidigo
    - gocritic
    - lll
    - misspell
    - nolintlint
    - predeclared
    - revive
    - unconvert
    - unparam
    - usestdlibvars
    - wastedassign
  settings:
    depguard:
      rules:
        # The nouns decide. They see no clock, no network, no file, no log, no kernel,
        # and import nothing but the standard library and each other.
        pure:
          list-mode: strict
          files:
            - "**/cluster/*.go"
            - "**/cluster/allowlist/*.go"
            - "**/cluster/preview/*.go"
            - "**/datapath/flows/*.go"
            - "**/datapath/rootonly/*.go"
            - "**/datapath/steer/*.go"
            - "**/datapath/tunnel/*.go"
            - "**/election/*.go"
            - "**/gateway/audit/*.go"
            - "**/host/dnscache/*.go"
            - "**/host/doctor/*.go"
            - "**/host/status/*.go"
            - "**/host/status/conditions/*.go"
            - "**/host/trace/*.go"
            - "**/internal/cidrs/*.go"
            - "**/internal/escape/*.go"
            - "**/internal/inet/*.go"
            - "**/internal/netfilter/*.go"
            - "**/internal/spelling/*.go"
            - "**/proxy/*.go"
            - "**/snat/*.go"
            - "**/vip/*.go"
            - "!**/e2e/**"
            - "!$test"
          allow:
            - $gostd
            - net/netip
            - github.com/sallyport/sallyport/cluster$
            - github.com/sallyport/sallyport/election$
            - github.com/sallyport/sallyport/vip$
            - github.com/sallyport/sallyport/snat$
            - github.com/sallyport/sallyport/datapath/rootonly$
            - github.com/sallyport/sallyport/datapath/steer$
            - github.com/sallyport/sallyport/internal/netfilter$
            - github.com/sallyport/sallyport/datapath/tunnel$
            - github.com/sallyport/sallyport/host/status$
            - github.com/sallyport/sallyport/host/dnscache$
            - github.com/sallyport/sallyport/host/doctor$
            - github.com/sallyport/sallyport/internal/cidrs$
            - github.com/sallyport/sallyport/internal/escape$
            - github.com/sallyport/sallyport/internal/inet$
            - github.com/sallyport/sallyport/internal/spelling$
          deny:
            - {pkg: net, desc: "pure packages touch nothing; net/netip is for addresses"}
            - {pkg: os, desc: "pure packages touch nothing"}
            - {pkg: io/ioutil, desc: "pure packages touch nothing"}
            - {pkg: syscall, desc: "pure packages touch nothing"}
            - {pkg: unsafe, desc: "pure packages touch nothing"}
            - {pkg: runtime, desc: "equal input gives equal output, on every machine"}
            - {pkg: log, desc: "pure packages return what they have to say"}
            - {pkg: crypto/rand, desc: "randomness is given by the caller: math/rand/v2 with a seed"}
            - {pkg: math/rand$, desc: "randomness is given by the caller: math/rand/v2 with a seed"}
    # Denied imports cannot tell time.Duration from time.Now.
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.(Now|Since|Until|Sleep|After|AfterFunc|Tick|NewTimer|NewTicker|LoadLocation)$
          msg: pure packages have no clock, the caller gives the time
        - pattern: ^rand\.((Int|Uint|Float|Norm|Exp|Perm|Shuffle)\w*|N)$
          msg: pure packages take randomness from a seed, not the runtime's
        - pattern: ^fmt\.(Print.*|Scan|Scanf|Scanln)$
          msg: pure packages return what they have to say
        - pattern: ^(nl\.Subscribe(At)?|netlink\.\w+Subscribe\w*|listwatch\.Subscribe|unix\.(RTNLGRP_\w+|RTMGRP_\w+|NETLINK_ADD_MEMBERSHIP))$
          msg: no second netlink subscription, use layer2.Host.Changes
    errcheck:
      exclude-functions:
        - fmt.Fprintf
        - fmt.Fprintln
        - fmt.Fprint
        - (io.Closer).Close
        - (*os.File).Close
        - (net.Conn).Close
        - (*net.UDPConn).Close
        - (net.Listener).Close
        - (*net/http.Server).Close
        - (io.ReadCloser).Close
        - (*github.com/sallyport/sallyport/vip/fence.Fence).Stop
        - (*github.com/sallyport/sallyport/vip/relay.Relay).Stop
        - (*github.com/sallyport/sallyport/vip/relay.RoutedRelay).Stop
    lll:
      line-length: 199
    misspell:
      ignore-rules: [prefered, destinatons] # a field of x/sys/unix; a typo that a test makes
    staticcheck:
      # Matters of taste: an embedded field that is named says whose a method is.
      checks: [all, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -QF1001, -QF1008]
    revive:
      rules:
        - {name: exported, arguments: [disableStutteringCheck]}
        - {name: package-comments}
        - {name: error-strings}
        - {name: receiver-naming}
        - {name: unused-parameter, disabled: true}
  exclusions:
    generated: lax
    presets: [std-error-handling]
    rules:
      - path-except: ^(agent/sweep/verdict|cluster|cluster/allowlist|cluster/preview|datapath/flows|datapath/rootonly|datapath/steer|datapath/tunnel|election|gateway/audit|host/dnscache|host/doctor|host/status|host/status/conditions|host/trace|internal/netfilter|proxy|snat|vip)/[^/]+\.go$
        text: pure packages
        linters: [forbidigo]
      # The shared watchers, and the code that needs the content of each event.
      - path: ^(internal/netlink/listwatch/follow|vip/layer2/changes|internal/netfilter/nft/watch|datapath/tunnel/vxlan/(watch|mirror)|agent/podlinks/netlink|datapath/conntrack/listen|cluster/allowlist/syncer/watch|host/fastpath/tcx/qdiscs)\.go$
        text: no second netlink subscription
        linters: [forbidigo]
      - path: ^e2e/
        linters: [forbidigo]
      - path: (_test\.go$|^e2e/) # a nil error in a message reads well with %v only
        text: non-wrapping format verb
        linters: [errorlint]
      - path: _test\.go
        linters: [unparam, revive, errcheck, forbidigo]
      - path: e2e/
        linters: [errcheck]
      - source: "// \\+kubebuilder:" # a marker cannot be broken
        linters: [lll]
formatters:
  enable: [gofmt, goimports]
  settings:
    goimports:
      local-prefixes: [github.com/sallyport/sallyport]
