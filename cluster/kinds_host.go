package cluster

// Problems of a node's or a gateway's host.
var (
	NodeNameWrong = declare(ProblemKind{
		Code: "node-name-wrong", Reason: Misconfigured,
		Meaning: "--node-ip is an address of another Node than --node-name",
	})
	NodeIPUnknown = declare(ProblemKind{
		Code: "node-ip-unknown", Reason: UnknownNode, Effect: Drop, Fault: NodeAddress,
		Meaning: "no Node has this host's --node-ip, so other hosts drop its tunnel packets",
	})
	PodCIDRUnknown = declare(ProblemKind{
		Code: "pod-cidr-unknown", Reason: Misconfigured,
		Meaning: "an agent does not know all CIDRs of its node's pods",
	})
	UnknownSender = declare(ProblemKind{
		Code: "unknown-sender", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node keeps dropping packets from addresses that no Pod has",
	})
	UnknownGateway = declare(ProblemKind{
		Code: "unknown-gateway", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node keeps dropping tunnel packets from an unlisted address",
	})
	CNINotInstalled = declare(ProblemKind{
		Code: "cni-not-installed", Reason: Misconfigured,
		Meaning: "the CNI plugin cannot be installed",
	})
	CNITokenMissing = declare(ProblemKind{
		Code: "cni-token-missing", Reason: Misconfigured,
		Meaning: "an agent cannot renew the CNI plugin's token",
	})
	CNIPluginCarried = declare(ProblemKind{
		Code: "cni-plugin-carried", Reason: Misconfigured,
		Meaning: "the CNI's own configuration lacks a plugin that other software had added to Sallyport's copy",
	})
	CNIBypassed = declare(ProblemKind{
		Code: "cni-bypassed", Reason: Misconfigured,
		Meaning: "the container runtime starts pods without the CNI plugin",
	})
	CNISeveralConfigurations = declare(ProblemKind{
		Code: "cni-several-configurations", Reason: Misconfigured,
		Meaning: "the CNI plugin is off, because containerd uses several CNI configurations",
	})
	CNIFilesVolatile = declare(ProblemKind{
		Code: "cni-files-volatile", Reason: Misconfigured,
		Meaning: "the CNI directories do not survive a reboot",
	})
	CiliumRuleFirst = declare(ProblemKind{
		Code: "cilium-rule-first", Reason: Misconfigured,
		Meaning: "Cilium's ip rule for local addresses comes after Sallyport's",
	})
	CiliumTakesTunnel = declare(ProblemKind{
		Code: "cilium-takes-tunnel", Reason: Misconfigured,
		Meaning: "Cilium may attach its programs to the tunnel device",
	})
	BPFProgramsLeft = declare(ProblemKind{
		Code: "bpf-programs-left", Reason: Misconfigured,
		Meaning: "an earlier agent's BPF programs are still attached",
	})
	CalicoWithoutBPFDir = declare(ProblemKind{
		Code: "calico-without-bpf-dir", Reason: Misconfigured, Effect: Bypass,
		Meaning: "Calico's eBPF data plane runs without the agent's BPF programs",
	})
	CNIPreventsSteering = declare(ProblemKind{
		Code: "cni-prevents-steering", Reason: Misconfigured, Effect: Drop,
		Meaning: "a CNI setting keeps the agent from steering pods, so their traffic is blocked",
	})
	OVNSharedGateway = declare(ProblemKind{
		Code: "ovn-shared-gateway", Reason: Misconfigured, Effect: Bypass,
		Meaning: "OVN-Kubernetes sends the pods' traffic past the host",
	})
	DockerDropsReplies = declare(ProblemKind{
		Code: "docker-drops-replies", Reason: Misconfigured, Effect: Drop,
		Meaning: "Docker's rules drop the replies to a container",
	})
	BridgeSourcesUnchecked = declare(ProblemKind{
		Code: "bridge-sources-unchecked", Reason: Misconfigured,
		Meaning: "other pods of a bridge can send with a selected pod's address",
	})
	SourcesUnchecked = declare(ProblemKind{
		Code: "sources-unchecked", Reason: Misconfigured,
		Meaning: "the kernel cannot check pods' source addresses",
	})
	RetryUnavailable = declare(ProblemKind{
		Code: "retry-unavailable", Reason: Misconfigured,
		Meaning: "--syn-retry or --request-retry does not work on a node",
	})
	FastPathUnavailable = declare(ProblemKind{
		Code: "fast-path-unavailable", Reason: Misconfigured,
		Meaning: "the fast path cannot start",
	})
	IPRuleDiverts = declare(ProblemKind{
		Code: "ip-rule-diverts", Reason: Misconfigured, Effect: Drop,
		Meaning: "an ip rule of other software takes selected pods' packets",
	})
	NodeLacksRoute = declare(ProblemKind{
		Code: "node-lacks-route", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node has no route to a destination, so it drops the replies",
	})
	SegmentNotSetUp = declare(ProblemKind{
		Code: "segment-not-set-up", Reason: Misconfigured, Effect: Drop,
		Meaning: "the segment for routed VIPs cannot be set up",
	})
	KernelUnreadable = declare(ProblemKind{
		Code: "kernel-unreadable", Reason: Unreadable,
		Meaning: "a part of the kernel's state cannot be read",
	})
	ForwardingOff = declare(ProblemKind{
		Code: "forwarding-off", Reason: Misconfigured, Effect: Drop, Fault: Forwarding,
		Meaning: "IP forwarding is off",
	})
	ForwardingPartlyOff = declare(ProblemKind{
		Code: "forwarding-partly-off", Reason: Misconfigured, Effect: Drop,
		Meaning: "IP forwarding is on only for single interfaces",
	})
	TunnelUnchecked = declare(ProblemKind{
		Code: "tunnel-unchecked", Reason: Misconfigured, Effect: Drop,
		Meaning: "the tunnel's device, underlay or sysctls cannot be read",
	})
	UnderlayMTUSmall = declare(ProblemKind{
		Code: "underlay-mtu-small", Reason: Misconfigured, Effect: Drop,
		Meaning: "an interface's MTU leaves little room for packets inside the tunnel",
	})
	UnderlayMTUStopsIPv6 = declare(ProblemKind{
		Code: "underlay-mtu-stops-ipv6", Reason: Misconfigured, Effect: Drop, Fault: Forwarding,
		Meaning: "an interface's MTU leaves too little room for IPv6 inside the tunnel",
	})
	TunnelPortClash = declare(ProblemKind{
		Code: "tunnel-port-clash", Reason: Misconfigured,
		Meaning: "another VXLAN device uses the tunnel's port",
	})
	RoutingTableClash = declare(ProblemKind{
		Code: "routing-table-clash", Reason: Misconfigured,
		Meaning: "other software uses one of Sallyport's routing tables",
	})
	RulePriorityClash = declare(ProblemKind{
		Code: "rule-priority-clash", Reason: Misconfigured,
		Meaning: "other software has an ip rule with Sallyport's priority",
	})
	FwmarkClash = declare(ProblemKind{
		Code: "fwmark-clash", Reason: Misconfigured,
		Meaning: "other software uses Sallyport's fwmark bits",
	})
	CTMarkShared = declare(ProblemKind{
		Code: "ct-mark-shared", Reason: Misconfigured,
		Meaning: "other software writes Sallyport's ct mark bits",
	})
	ConntrackZoneClash = declare(ProblemKind{
		Code: "conntrack-zone-clash", Reason: Misconfigured,
		Meaning: "other software uses Sallyport's conntrack zone",
	})
	MarkMaskTooWide = declare(ProblemKind{
		Code: "mark-mask-too-wide", Reason: Misconfigured,
		Meaning: "--mark-mask overlaps the bits of the route's ID",
	})
	MarksOverwritten = declare(ProblemKind{
		Code: "marks-overwritten", Reason: Misconfigured, Effect: Drop, Fault: Firewall,
		Meaning: "a rule overwrites the marks of pods' connections",
	})
	GuardTableMissing = declare(ProblemKind{
		Code: "guard-table-missing", Reason: Misconfigured,
		Meaning: "the table that guards against a flush of nftables is missing",
	})
	FirewallNotOpened = declare(ProblemKind{
		Code: "firewall-not-opened", Reason: Misconfigured,
		Meaning: "the accept rules cannot be added to the host's firewall",
	})
	FirewallDrops = declare(ProblemKind{
		Code: "firewall-drops", Reason: Misconfigured, Effect: Drop, Fault: Firewall, Check: "firewall",
		Meaning: "the host's firewall drops Sallyport's packets",
	})
	FirewallOrPolicyDrops = declare(ProblemKind{
		Code: "firewall-or-policy-drops", Reason: Misconfigured, Effect: Drop, Severity: Warning, Check: "firewall",
		Meaning: "the host's firewall or a NetworkPolicy drops selected pods' packets",
	})
	FirewallReversePath = declare(ProblemKind{
		Code: "firewall-reverse-path", Reason: Misconfigured, Effect: Drop, Fault: ReversePath, Total: true,
		Meaning: "firewalld's strict reverse-path filter drops IPv6 VIPs' packets",
	})
	RulesContested = declare(ProblemKind{
		Code: "rules-contested", Reason: Misconfigured, Effect: Drop, Fault: Rules,
		Meaning: "other software keeps changing Sallyport's rules or routes",
	})
	ApplyStuck = declare(ProblemKind{
		Code: "apply-stuck", Reason: Misconfigured,
		Meaning: "a call into the kernel does not return",
	})
	VIPLeftBehind = declare(ProblemKind{
		Code: "vip-left-behind", Reason: Misconfigured, Effect: Drop,
		Meaning: "other software has put a VIP on this host",
	})
	VIPHasLocalRoute = declare(ProblemKind{
		Code: "vip-has-local-route", Reason: Misconfigured, Effect: Drop,
		Meaning: "other software has added a local route for a VIP",
	})
	SecretExposed = declare(ProblemKind{
		Code: "secret-exposed", Reason: Misconfigured,
		Meaning: "other users of the host can read a secret",
	})
	TokenFileUnreadable = declare(ProblemKind{
		Code: "token-file-unreadable", Reason: Unreadable,
		Meaning: "--http-token-file cannot be read",
	})
	ARPIgnored = declare(ProblemKind{
		Code: "arp-ignored", Reason: Misconfigured, Effect: Drop, Fault: ARP, Check: "arp", Total: true,
		Meaning: "arp_ignore keeps the kernel from answering for a VIP",
		Fix:     "set arp_ignore to 0, or to 1 as kube-proxy's strict ARP does, both for the interface and in net.ipv4.conf.all",
	})
	RPFilterStrict = declare(ProblemKind{
		Code: "rp-filter-strict", Reason: Misconfigured, Effect: Drop, Fault: ReversePath,
		Meaning: "a strict rp_filter drops a VIP's packets",
	})
	InterfaceUnnumbered = declare(ProblemKind{
		Code: "interface-unnumbered", Reason: Misconfigured, Effect: Drop, Fault: ReversePath,
		Meaning: "rp_filter drops a VIP's packets on an interface without an IPv4 address",
	})
	SomePodsUnrouted = declare(ProblemKind{
		Code: "some-pods-unrouted", Reason: Misconfigured,
		Meaning: "a gateway's host has no route to some selected pods",
	})
	AllPodsUnrouted = declare(ProblemKind{
		Code: "all-pods-unrouted", Reason: Misconfigured, Fault: ReversePath, Total: true,
		Meaning: "a gateway's host has no route to any selected pod",
	})
	FwmarkReflected = declare(ProblemKind{
		Code: "fwmark-reflected", Reason: Misconfigured, Effect: Drop, Check: "mark",
		Meaning: "fwmark_reflect sends ICMP errors for pods into the tunnel",
		Fix:     "set it to 0, the kernel's default, on this node",
	})
	ConntrackFull = declare(ProblemKind{
		Code: "conntrack-full", Reason: Misconfigured, Effect: Drop, Fault: Conntrack, Check: "conntrack",
		Meaning: "the conntrack table is full",
		Fix:     "raise net.netfilter.nf_conntrack_max: a full conntrack table drops all new connections on the host",
	})
	ConntrackEventsOff = declare(ProblemKind{
		Code: "conntrack-events-off", Reason: Misconfigured, Severity: Error, Check: "conntrack",
		Meaning: "nf_conntrack_events is 0, so connections are neither replicated nor audited",
		Fix:     "set it to 1 on this node; this affects new connections only",
	})
	KubeProxyIPVS = declare(ProblemKind{
		Code: "kube-proxy-ipvs", Reason: Misconfigured, Check: "kube-proxy",
		Meaning: "kube-proxy runs in IPVS mode, so connections through a Service cannot be steered",
		Fix:     "let pods connect to the partner's own address, or run kube-proxy in nftables or iptables mode",
	})
	PathMTUSmall = declare(ProblemKind{
		Code: "path-mtu-small", Reason: Misconfigured, Effect: Drop, Check: "mtu",
		Meaning: "full-size tunnel packets are lost between a node and a VIP",
	})
	VIPUnreachable = declare(ProblemKind{
		Code: "vip-unreachable", Reason: Unanswered, Effect: Drop, Check: "mtu",
		Meaning: "neither a ping nor TCP reaches a VIP from a node",
		Fix:     "check that the VIP has a holder, and that the network allows ICMP and TCP to it (--names-port, 7966 by default)",
	})
	VIPFiltered = declare(ProblemKind{
		Code: "vip-filtered", Reason: Unanswered, Effect: Drop, Severity: Warning, Check: "mtu",
		Meaning: "pods' connections work, but neither a ping nor TCP reaches the VIP from their node",
		Fix:     "check that the network allows ICMP and TCP to the VIP (--names-port, 7966 by default)",
	})
	NodeGetsNoReplies = declare(ProblemKind{
		Code: "node-gets-no-replies", Reason: Unanswered, Effect: Drop, Severity: Warning, Check: "mtu",
		Meaning: "none of a node's recent connections through a VIP has had a reply",
		Fix:     "run sallyport trace POD ADDRESS:PORT to see whether they are lost in the tunnel or after the gateway",
	})
	PortlessUnanswered = declare(ProblemKind{
		Code: "portless-unanswered", Reason: Unanswered, Effect: Drop, Severity: Warning, Check: "conntrack",
		Meaning: "a pod's traffic in a protocol without ports gets no reply",
		Fix: "this protocol has no ports, so only one pod per VIP can use it with a partner: " +
			"give other pods a route with another VIP; otherwise check the partner",
	})
	LocalAgentSilent = declare(ProblemKind{
		Code: "local-agent-silent", Reason: NoAgent,
		Meaning: "the agent of a gateway's host does not answer",
	})
)
