# What `make test` leaves out, by area. `make test-all` runs all of it, AREA=cni one; `make touched`
# names the areas that a change touches: those whose packages, or anything that these import, or whose
# files it changes. Minutes are those of 2 cores with everything compiled. TOUCHED has those of the
# area's own packages that changed, or all of them.
- name: races
  proves: no data race in the packages that the change touches
  # The detector multiplies the processor time that these two measure.
  run: CGO_ENABLED=1 bin/checks test -race -vet=off '-skip=^(TestTimeGrowsAsTheInputDoes|TestATenantCostsOthersNothing)$' $TOUCHED
  minutes: 4
  packages: [./cmd/..., ./agent/..., ./allowlist/..., ./audit/..., ./cluster/..., ./election/..., ./flows/..., ./gateway/..., ./host/..., ./proxy/...]
- name: variants
  proves: the promises of the labs hold in the other circumstances, too, such as IPv6, other masquerades and clients, older releases, and the way back from an upgrade
  run: >-
    SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=7
    "-run=^($(awk -F'[ (]' '/^func / {name = $2} /[ (]variants\(|\trepeats\(/ {print name}' e2e/*_test.go | paste -sd'|'))$" ./e2e
  minutes: 9
  packages: [./flows/..., ./fastpath/tcx, ./netfilter/..., ./proxy/..., ./gateway/...]
  files: [e2e/lab]
- name: load
  proves: thousands of connections move no VIP; hundreds of names and thousands of idle tunnels cost little
  run: SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 '-run=^TestMany' ./e2e
  minutes: 1
  packages: [./flows/..., ./election/..., ./host/priority, ./proxy/..., ./steer, ./cluster/roster, ./cluster/kube]
- name: lease
  proves: no schedule with two faults gives two holders; timing and voters change, and gateways pause, without a lost packet
  run: >-
    go test -vet=off -count=1 -timeout=30m -run=TestNoScheduleGivesTwoHolders ./election -faults=2 &&
    SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=2 '-run=^TestLease' ./e2e &&
    make scenarios SCENARIOS=TestTheElectionIsChanged
  minutes: 12
  packages: [./election]
  files: [e2e/lease_test.go, e2e/k8s/lease_test.go]
- name: ports
  proves: 450 new connections a second to one port of a partner all succeed, for five minutes
  run: SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -v '-run=^TestSourcePortsLastUnderLoad$' ./e2e
  minutes: 6
  packages: [./snat]
  files: [gateway/census]
- name: tenants
  proves: a namespace that leaks connections leaves ports and conntrack entries to the others, and a route keeps to its bandwidth
  run: SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -v '-run=^TestTenants' ./e2e
  minutes: 5
  packages: [./snat]
  files: [gateway/census, e2e/tenants_test.go, e2e/tenants_limits_test.go]
- name: blocks
  proves: 1,000 tenants keep their own egress IPs of a routed or on-link block through a handover and a crash, also by BGP and beside 0.3.0
  run: >-
    HELM=$(bin/cluster bin)/helm SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -timeout=30m -v '-run=^TestBlock' ./e2e &&
    LAB_CILIUM=tunnel SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 '-run=^TestBlock(RouteChanges|Pool)' ./e2e &&
    make scenarios SCENARIOS=TestABlock
  minutes: 13
  packages: [./snat, ./vip/announce, ./vip/fence, ./vip/relay]
  files: [cluster/block.go, cluster/blockpeers.go, gateway/blocks, gateway/agents, charts/sallyport/templates/_blocks.tpl, e2e/k8s/blocks_test.go]
- name: networks
  proves: each VIP's traffic keeps to its own network and router, through failovers, faults, typos and an upgrade
  run: >-
    SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=2 '-run=^TestNetworks' ./e2e
  minutes: 2
  packages: [./gateway/egress, ./gateway/nexthop, ./gateway/offload]
  files: [e2e/networks_test.go, e2e/lab/networks.go]
- name: leaks
  proves: connections that bypass the VIP are reported and ended, and --strict blocks pods without their route, also beside Cilium
  run: >-
    SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=5 '-run=^Test(Leaks|Bystander)' ./e2e &&
    LAB_CILIUM=tunnel SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 '-run=^TestLeaks.*(Gap|Strict)' ./e2e
  minutes: 2
  packages: [./agent/leaks, ./steer/...]
  files: [agent/leaksearch.go, e2e/leaks_test.go, agent/deleted.go, agent/bridges.go, agent/retired.go, gateway/settings/marks.go, e2e/leaks_bystanders_test.go]
- name: stuck
  proves: a stuck loop fails /healthz in both programs, and a loop whose child process times out does not
  run: SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 '-run=^TestOnlyAStuckLoopFailsLiveness$' ./e2e
  minutes: 3
  packages: [./host/child]
  files: [e2e/stuck_test.go]
- name: repair
  proves: each kernel object of the programs is repaired after damage and seen by trace, for ARP, routed and cloud VIPs
  run: >-
    SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=3
    '-run=^(TestEveryKernelObjectIsRepaired|TestDetachedBPFProgramsAreRestored|TestTraceSeesEveryKindOfKernelObject|TestInstallPageListsTheObjectsBesideCilium)$' ./e2e
  minutes: 15
  packages: [./tunnel/..., ./netfilter/..., ./vip/fence, ./vip/relay, ./vip/segment]
  files: [e2e/repair_test.go, e2e/repair_objects_test.go, e2e/repair_trace_test.go, e2e/repair_manual_test.go, host/firewall.go]
- name: slowpath
  proves: the tests of packets pass with --fast-path=false, too
  run: >-
    SALLYPORT_FAST_PATH=false SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=7
    "-run=^($(grep -ho '^func Test[A-Za-z0-9]*' e2e/path_*test.go e2e/families_test.go | cut -c6- | paste -sd'|'))$" ./e2e
  minutes: 2
  packages: [./steer, ./snat, ./netfilter/..., ./tunnel/..., ./fastpath/...]
- name: transparent
  proves: applications observe the same through Sallyport as on a direct path, in the conversations of 200 seeds
  # With 200 seeds, the other kinds of VIP would take an hour.
  run: >-
    export SALLYPORT_BIN=$PWD/bin/sallyport &&
    SALLYPORT_SEEDS=1-200 bin/checks test -vet=off -count=1 -parallel=7 '-run=^TestTransparent' -skip=KindsOfVIP ./e2e &&
    SALLYPORT_SEEDS=1-25 bin/checks test -vet=off -count=1 '-run=^TestTransparentKindsOfVIP' ./e2e
  minutes: 30
  packages: [./steer, ./snat, ./fastpath/..., ./flows/..., ./proxy/..., ./names/...]
  files: [e2e/conversation]
# One lab at a time: cables run in user space. Two labs on two CPUs queue frames for longer than a lease.
- name: wires
  proves: the tests of packets, handovers and relays and the differential suite pass over links that segment, verify checksums and merge by GRO
  run: >-
    LAB_WIRES=1 SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=1
    "-run=^($(cd e2e && grep -ho '^func Test[A-Za-z0-9]*' wires*_test.go path_test.go path_packets_test.go fastpath_content_test.go
    failover_handover_test.go routed_test.go cloud_test.go transparent_conversations_test.go | cut -c6- | paste -sd'|'))$" ./e2e
  minutes: 14
  packages: [./fastpath/..., ./tunnel/..., ./vip/relay, ./vip/segment, ./internal/cable]
  files: [e2e/wires_test.go, e2e/wires_fastpath_test.go, e2e/wires_doctor_test.go, agent/losses.go, host/gro.go]
- name: cilium
  proves: the tests of packets and the differential suite pass behind each mode of the stand-in for Cilium
  run: >-
    e2e/lab/cilium/modes.sh &&
    make scenarios SCENARIOS='TestTheCheckForCilium|TestTheRouteSaysWhyCilium|TestBootBesideAnExclusiveCilium' NEIGHBOURS=1
  minutes: 25
  packages: [./steer/...]
  files: [e2e/lab/cilium, e2e/k8s/cilium_test.go, examples/cilium-check.sh]
- name: breaks
  proves: the tests go red for each promise that is broken on purpose
  run: make breaks
  minutes: 45
  files: [checks, released, e2e/lab]
- name: fuzz
  proves: parsers take whatever comes
  run: make fuzz
  minutes: 5
  files: [agent/gate, allowlist, audit, cluster, election, flows, proxy, tunnel, vip]
- name: elections
  proves: never two holders in twenty times as many simulated groups
  run: go test -vet=off -timeout=0 ./election -seeds 10000
  minutes: 3
  packages: [./election]
- name: impaired
  proves: a VIP leaves a gateway that cannot carry its traffic, a shared fault or a harmless filter moves nothing, and an unheard gateway is not ready
  run: >-
    SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=4
    "-run=^($(grep -ho '^func Test[A-Za-z0-9]*' e2e/impaired_test.go | cut -c6- | paste -sd'|'))$" ./e2e
  minutes: 3
  packages: [./election]
  files: [gateway/problems.go, gateway/parts.go, gateway/ready.go, gateway/owner, gateway/agents, agent/hello.go, agent/lost.go, host/firewall.go, e2e/impaired_test.go]
- name: rollouts
  proves: a helm upgrade with a typo in a VIP stops at the first gateway, and the corrected one finishes by itself
  run: make scenarios SCENARIOS=TestABadRollout
  minutes: 5
  files: [gateway/ready.go, election/seniors.go, charts/sallyport/templates/gateway.yaml, e2e/k8s/rollout_test.go]
- name: chaos
  proves: nothing breaks in half an hour of faults, in either timing
  run: make chaos DURATION=15m && make chaos DURATION=15m TIMING=fast
  minutes: 31
  packages: [./election/..., ./vip/..., ./flows/..., ./gateway/...]
- name: lasting
  proves: traffic flows while one gateway can carry it, and the tools report exactly the outages, on ten sites with faults that stay
  run: >-
    for seed in 0 1 2 3 4 5 6 7 8 9; do make chaos LASTING=1 SEED=$seed LAST=6 || exit; done &&
    bin/chaos --lasting --seed 0 --last 6 --outside 1,2,3 &&
    bin/chaos --lasting --seed 1 --last 6 --second-router
  minutes: 18
  packages: [./election/..., ./gateway/..., ./inspect/...]
  files: [e2e/chaos]
- name: healthy
  proves: on twenty sites with harmless oddities, routine work and an upgrade end no connection, no VIP moves unasked, and the tools are quiet
  run: >-
    for seed in $(seq 0 19); do make chaos HEALTHY=1 SEED=$seed || exit; done &&
    bin/chaos --healthy --seed 2 --outside 1,2,3 &&
    bin/chaos --healthy --seed 6 --second-router &&
    release=$(go run ./released/build 0.4.0) && make chaos HEALTHY=1 SEED=6 FROM=${release#* }
  minutes: 25
  packages: [./agent/..., ./gateway/..., ./inspect/...]
  files: [e2e/chaos]
- name: routed
  proves: routed VIPs with each documented BGP speaker against FRR routers, and through faults while their routes move at random
  run: >-
    HELM=$(bin/cluster bin)/helm SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=4
    "-run=^($(grep -ho '^func Test[A-Za-z0-9]*' e2e/routed*_test.go e2e/bgp_test.go e2e/zones_test.go | cut -c6- | paste -sd'|'))$" ./e2e &&
    make chaos DURATION=5m ROUTED=1 && make scenarios SCENARIOS='^TestBGP' NEIGHBOURS=1
  minutes: 14
  packages: [./gateway/routed, ./vip/segment, ./vip/relay]
  files: [charts/sallyport/templates/_routed.tpl, examples, e2e/chaos, e2e/bgp_test.go, e2e/k8s/bgp_test.go]
- name: clouds
  proves: failovers in a model of a cloud, the movers and the AWS guide against moto and mocks, and the chart with a mover on a cluster
  run: >-
    SALLYPORT_MOTO=1 SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1
    ./vip ./vip/mover ./cmd/sallyport-cloud ./examples/digitalocean -- -vet=off -count=1 -parallel=4
    "-run=^($(grep -ho '^func Test[A-Za-z0-9]*' e2e/cloud*_test.go | cut -c6- | paste -sd'|'))$" ./e2e &&
    make scenarios SCENARIOS=TestCloudRelease
  minutes: 7
  packages: [./cmd/sallyport-cloud, ./gateway/cloud, ./vip/mover]
  files: [charts/sallyport/templates/_cloud.tpl, docs/cloud-aws.md, e2e/cloudapi, examples/digitalocean]
- name: outside
  proves: the guide for outside gateways works behind its firewall, through a power cut, an API outage, an expired token and an upgrade; a failover is as fast as inside
  run: >-
    SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=2 '-run=^TestOutside' ./e2e &&
    make scenarios SCENARIOS=TestOutsideGateways
  minutes: 10
  packages: [./inspect/survey, ./cluster/kube]
  files: [docs/outside.md, examples/outside-files.sh, charts/sallyport/templates, packaging/linux, agent/outside.go, e2e/outside_test.go, e2e/k8s/outside_test.go, e2e/k8s/dmz_test.go]
- name: cni
  proves: flannel, Calico, MetalLB, an ingress controller and each mode of kube-proxy beside us; partners call back
  run: make scenarios SCENARIOS='^(TestOtherCNIs|TestMetalLB)$$' NEIGHBOURS=1
  minutes: 14
  packages: [./steer, ./snat, ./netfilter/..., ./tunnel/..., ./vip/...]
  files: [e2e/cluster, e2e/k8s/callbacks_test.go]
- name: names
  proves: partners by their names, with CoreDNS as the cluster's DNS
  run: make scenarios SCENARIOS=TestPartnersByName NEIGHBOURS=1
  minutes: 5
  packages: [./names/..., ./agent]
- name: proxy
  proves: a pod on its node's network and a machine outside leave by the VIP, through the chart's proxy
  run: make scenarios SCENARIOS=TestProxy
  minutes: 2
  packages: [./proxy/...]
  files: [charts]
- name: cluster
  proves: the nodes of the test cluster die as real ones do and leave nothing
  run: SALLYPORT_CLUSTER_BIN=$(bin/cluster bin) bin/checks test -vet=off -count=1 ./e2e/cluster
  minutes: 1
  files: [e2e/cluster]
- name: stock
  proves: the README's install works on a cluster that kubeadm made, with flannel, Calico and IPv6, through reboots and restarts
  run: make stock STOCK=.
  minutes: 30
  packages: [./vip/..., ./tunnel/..., ./agent/gate, ./cluster/kube]
  files: [e2e/stock, e2e/cluster, charts/sallyport, README.md, examples/basic.yaml, examples/recommended-values.yaml, docs/daily-tasks.md]
- name: cgroup2
  proves: a kubelet of the test cluster starts pods on a machine with cgroup v2 alone, also after a reboot
  run: >-
    make deps-vm && SALLYPORT_CLUSTER_BIN=$(bin/cluster bin) SALLYPORT_BIN=$PWD/bin/sallyport
    bin/checks test -tags=vm -vet=off -count=1 -v "-exec=$PWD/bin/vm 6.12" '-run=^TestVM' ./e2e/cluster
  minutes: 8
  files: [e2e/cluster, e2e/vm]
- name: programs
  proves: the nested module that builds Kubernetes passes go vet and the linters
  run: make lint-programs
  minutes: 12
  files: [e2e/cluster/programs]
- name: boot
  proves: after a boot no pod starts before its node has its rules; kubelet, API server and etcd come and go
  run: make scenarios SCENARIOS='^(TestBoot|TestFaults)$$'
  minutes: 7
  packages: [./cmd/sallyport-cni, ./agent/gate]
  files: [e2e/k8s]
- name: strict
  proves: with strict, a late agent, a typo and a missing route cause no wrong source, and an uninstall leaves no taint or policy
  run: make scenarios SCENARIOS=TestStrict
  minutes: 4
  packages: [./cluster/kube/..., ./steer]
  files: [charts, e2e/k8s/strict_test.go, examples/probe-cronjob.yaml]
- name: firewalls
  proves: the manual's commands for firewalld and ufw let both families through a reload and a failover
  run: >-
    e2e/deps/install.sh firewalld:firewalld ufw:ufw dbus-daemon:dbus &&
    SALLYPORT_BIN=$PWD/bin/sallyport bin/checks test -vet=off -count=1 -parallel=1 '-run=^TestBehind(Firewalld|UFW)$' ./e2e
  minutes: 2
  packages: [./netfilter/hostfirewall]
  files: [docs/firewalls.md, e2e/firewalls_test.go, host/firewall.go]
- name: newpods
  proves: a new pod's first SYN is answered, and its postStart hook reaches the partner
  run: make scenarios SCENARIOS=TestNewPods
  minutes: 3
  packages: [./cmd/sallyport-cni, ./agent/gate, ./cluster/arrivals, ./names/endpoint]
- name: waves
  proves: pods that come and go by the hundred are never seen as another
  run: make scenarios SCENARIOS=TestWaves
  minutes: 6
  packages: [./steer, ./cluster/kube]
- name: synretry
  proves: a connection begun in the gap of a failover waits 0.1 s, in containers too
  run: make scenarios SCENARIOS=TestSYNRetry
  minutes: 1
  packages: [./fastpath/sockops]
- name: bpf
  proves: the BPF programs are what the pinned compiler makes of their sources
  run: make bpf && git diff --exit-code -- fastpath steer e2e/lab/cilium
  minutes: 1
  files: [fastpath, steer/catch, e2e/lab/cilium]
- name: kernels
  proves: the main guarantees hold on Linux 5.10, 6.1 and 6.12, without optional kernel features, and with bonds, VLANs, VRFs, IPIP, IPVS, WireGuard, SCTP and netem
  run: make deps-vm && e2e/vm/kernels.sh
  minutes: 60
  packages: [./fastpath/..., ./netfilter/..., ./steer, ./snat, ./vip/...]
  files: [fastpath, e2e/vm]
- name: guide
  proves: the guide for Kubernetes does what it says
  run: make scenarios SCENARIOS=TestGettingStarted
  minutes: 4
  files: [docs, examples, charts, README.md, Dockerfile]
- name: dist
  proves: the packages, the image, the chart and install.yaml of a release work outside the checkout; the tutorial for hosts works with Docker
  run: >-
    make deps-dist && SALLYPORT_CLUSTER_BIN=$(bin/cluster bin) SALLYPORT_BIN=$PWD/bin/sallyport packaging/try.sh
    bin/checks test -vet=off -count=1 ./e2e/dist -- -vet=off -count=1 -run=TestTheReleaseInstalls ./e2e/k8s
  minutes: 14
  files: [packaging, e2e/dist, Dockerfile, .github, docs/getting-started-hosts.md, host/systemd.go]
- name: scale
  proves: 20,000 pods in the API server cost agents and gateways what they should
  run: SALLYPORT_CLUSTER_BIN=$(bin/cluster bin) bin/checks test -vet=off -count=1 -run '^TestMany' ./e2e/kube
  minutes: 2
  packages: [./cluster/kube, ./cluster/objects]
  files: [e2e/kube]
- name: vulnerabilities
  proves: no library with a known fault is used, where the database can be reached
  run: make vuln
  minutes: 2
  files: [go.mod, go.sum]
