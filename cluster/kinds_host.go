package cluster

// Problems of a node's or a gateway's host.
var (
	NodeNameWrong = declare(ProblemKind{
		Code: "node-name-wrong", Reason: Misconfigured,
		Meaning: "--node-ip is an address of another Node than --node-name",
		Fix:     "correct one of the two flags",
	})
	NodeIPUnknown = declare(ProblemKind{
		Code: "node-ip-unknown", Reason: UnknownNode, Effect: Drop, Fault: NodeAddress,
		Meaning: "no Node has this host's --node-ip, so other hosts drop its tunnel packets",
		Fix:     "add the address to the Node, or correct --node-ip",
	})
	PodCIDRUnknown = declare(ProblemKind{
		Code: "pod-cidr-unknown", Reason: Misconfigured,
		Meaning: "an agent does not know all CIDRs of its node's pods",
		Fix:     "give the agent --pod-cidr",
	})
	UnknownSender = declare(ProblemKind{
		Code: "unknown-sender", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node keeps dropping packets from addresses that no Pod has",
		Fix:     "add a Pod for the sender, or correct --pod-cidr",
	})
	UnknownGateway = declare(ProblemKind{
		Code: "unknown-gateway", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node keeps dropping tunnel packets from an unlisted address",
		Fix:     "list each gateway in --outside-gateways",
	})
	CNINotInstalled = declare(ProblemKind{
		Code: "cni-not-installed", Reason: Misconfigured,
		Meaning: "the CNI plugin cannot be installed",
		Fix:     "check --cni-conf-dir and --cni-bin-dir",
	})
	CNITokenMissing = declare(ProblemKind{
		Code: "cni-token-missing", Reason: Misconfigured,
		Meaning: "an agent cannot renew the CNI plugin's token",
		Fix:     "let the agents create tokens of the service account --cni-account",
	})
	CNIPluginCarried = declare(ProblemKind{
		Code: "cni-plugin-carried", Reason: Misconfigured,
		Meaning: "the CNI's own configuration lacks a plugin that other software had added to Sallyport's copy",
		Fix:     "restart the pods that install that plugin",
	})
	CNIBypassed = declare(ProblemKind{
		Code: "cni-bypassed", Reason: Misconfigured,
		Meaning: "the container runtime starts pods without the CNI plugin",
		Fix:     "make the runtime use the first configuration in --cni-conf-dir",
	})
	CNISeveralConfigurations = declare(ProblemKind{
		Code: "cni-several-configurations", Reason: Misconfigured,
		Meaning: "the CNI plugin is off, because containerd uses several CNI configurations",
		Fix:     "set containerd's max_conf_num to 1",
	})
	CNIFilesVolatile = declare(ProblemKind{
		Code: "cni-files-volatile", Reason: Misconfigured,
		Meaning: "the CNI directories do not survive a reboot",
		Fix:     "put them on a disk, or drain the node before each reboot",
	})
	CiliumRuleFirst = declare(ProblemKind{
		Code: "cilium-rule-first", Reason: Misconfigured,
		Meaning: "Cilium's ip rule for local addresses comes after Sallyport's",
		Fix:     "give all gateways and agents --rule-priority 105",
	})
	CiliumTakesTunnel = declare(ProblemKind{
		Code: "cilium-takes-tunnel", Reason: Misconfigured,
		Meaning: "Cilium may attach its programs to the tunnel device",
		Fix:     "give --tunnel-device the name that the message gives",
	})
	BPFProgramsLeft = declare(ProblemKind{
		Code: "bpf-programs-left", Reason: Misconfigured,
		Meaning: "an earlier agent's BPF programs are still attached",
		Fix:     "give --bpf-dir again, or reboot the node",
	})
	CalicoWithoutBPFDir = declare(ProblemKind{
		Code: "calico-without-bpf-dir", Reason: Misconfigured, Effect: Bypass,
		Meaning: "Calico's eBPF data plane runs without the agent's BPF programs",
		Fix:     "give the agent --bpf-dir",
	})
	CNIPreventsSteering = declare(ProblemKind{
		Code: "cni-prevents-steering", Reason: Misconfigured, Effect: Drop,
		Meaning: "a CNI setting keeps the agent from steering pods, so their traffic is blocked",
		Fix:     "change the setting that the message gives",
	})
	OVNSharedGateway = declare(ProblemKind{
		Code: "ovn-shared-gateway", Reason: Misconfigured, Effect: Bypass,
		Meaning: "OVN-Kubernetes sends the pods' traffic past the host",
		Fix:     "use its local gateway mode",
	})
	DockerDropsReplies = declare(ProblemKind{
		Code: "docker-drops-replies", Reason: Misconfigured, Effect: Drop,
		Meaning: "Docker's rules drop the replies to a container",
		Fix:     "make the tunnel device a trusted host interface of the Docker network",
	})
	BridgeSourcesUnchecked = declare(ProblemKind{
		Code: "bridge-sources-unchecked", Reason: Misconfigured,
		Meaning: "other pods of a bridge can send with a selected pod's address",
		Fix:     "drop NET_RAW and NET_ADMIN from those pods",
	})
	SourcesUnchecked = declare(ProblemKind{
		Code: "sources-unchecked", Reason: Misconfigured,
		Meaning: "the kernel cannot check pods' source addresses",
		Fix:     "use a kernel with CONFIG_NFT_FIB_IPV4, or drop NET_RAW and NET_ADMIN from pods",
	})
	RetryUnavailable = declare(ProblemKind{
		Code: "retry-unavailable", Reason: Misconfigured,
		Meaning: "--syn-retry or --request-retry does not work on a node",
		Fix:     "upgrade the kernel, or turn the flag off",
	})
	FastPathUnavailable = declare(ProblemKind{
		Code: "fast-path-unavailable", Reason: Misconfigured,
		Meaning: "the fast path cannot start",
		Fix:     "fix the cause that the message gives, or turn --fast-path off",
	})
	IPRuleDiverts = declare(ProblemKind{
		Code: "ip-rule-diverts", Reason: Misconfigured, Effect: Drop,
		Meaning: "an ip rule of other software takes selected pods' packets",
		Fix:     "remove that rule, or lower --rule-priority",
	})
	NodeLacksRoute = declare(ProblemKind{
		Code: "node-lacks-route", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node has no route to a destination, so it drops the replies",
		Fix:     "give the node a default route",
	})
	SegmentNotSetUp = declare(ProblemKind{
		Code: "segment-not-set-up", Reason: Misconfigured, Effect: Drop,
		Meaning: "the segment for routed VIPs cannot be set up",
		Fix:     "fix the cause that the message gives",
	})
	KernelUnreadable = declare(ProblemKind{
		Code: "kernel-unreadable", Reason: Unreadable,
		Meaning: "a part of the kernel's state cannot be read",
		Fix:     "check the capabilities of the process, and the kernel log",
	})
	ForwardingOff = declare(ProblemKind{
		Code: "forwarding-off", Reason: Misconfigured, Effect: Drop, Fault: Forwarding,
		Meaning: "IP forwarding is off",
		Fix:     "set the sysctl to 1",
	})
	ForwardingPartlyOff = declare(ProblemKind{
		Code: "forwarding-partly-off", Reason: Misconfigured, Effect: Drop,
		Meaning: "IP forwarding is on only for single interfaces",
		Fix:     "set net.ipv4.ip_forward to 1",
	})
	TunnelUnchecked = declare(ProblemKind{
		Code: "tunnel-unchecked", Reason: Misconfigured, Effect: Drop,
		Meaning: "the tunnel's device, underlay or sysctls cannot be read",
		Fix:     "check that an interface has --node-ip",
	})
	UnderlayMTUSmall = declare(ProblemKind{
		Code: "underlay-mtu-small", Reason: Misconfigured, Effect: Drop,
		Meaning: "an interface's MTU leaves little room for packets inside the tunnel",
		Fix:     "raise the MTU",
	})
	UnderlayMTUStopsIPv6 = declare(ProblemKind{
		Code: "underlay-mtu-stops-ipv6", Reason: Misconfigured, Effect: Drop, Fault: Forwarding,
		Meaning: "an interface's MTU leaves too little room for IPv6 inside the tunnel",
		Fix:     "raise the MTU",
	})
	TunnelPortClash = declare(ProblemKind{
		Code: "tunnel-port-clash", Reason: Misconfigured,
		Meaning: "another VXLAN device uses the tunnel's port",
		Fix:     "change --tunnel-port on all hosts",
	})
	RoutingTableClash = declare(ProblemKind{
		Code: "routing-table-clash", Reason: Misconfigured,
		Meaning: "other software uses one of Sallyport's routing tables",
		Fix:     "change --table-base",
	})
	RulePriorityClash = declare(ProblemKind{
		Code: "rule-priority-clash", Reason: Misconfigured,
		Meaning: "other software has an ip rule with Sallyport's priority",
		Fix:     "change --rule-priority",
	})
	FwmarkClash = declare(ProblemKind{
		Code: "fwmark-clash", Reason: Misconfigured,
		Meaning: "other software uses Sallyport's fwmark bits",
		Fix:     "change --mark-mask",
	})
	CTMarkShared = declare(ProblemKind{
		Code: "ct-mark-shared", Reason: Misconfigured,
		Meaning: "other software writes Sallyport's ct mark bits",
		Fix:     "change --mark-mask if those rules match selected pods' connections",
	})
	ConntrackZoneClash = declare(ProblemKind{
		Code: "conntrack-zone-clash", Reason: Misconfigured,
		Meaning: "other software uses Sallyport's conntrack zone",
		Fix:     "change --conntrack-zone on all gateways",
	})
	MarkMaskTooWide = declare(ProblemKind{
		Code: "mark-mask-too-wide", Reason: Misconfigured,
		Meaning: "--mark-mask overlaps the bits of the route's ID",
		Fix:     "use a mask within 0xffff",
	})
	MarksOverwritten = declare(ProblemKind{
		Code: "marks-overwritten", Reason: Misconfigured, Effect: Drop, Fault: Firewall,
		Meaning: "a rule overwrites the marks of pods' connections",
		Fix:     "give each MARK and CONNMARK rule a mask",
	})
	GuardTableMissing = declare(ProblemKind{
		Code: "guard-table-missing", Reason: Misconfigured,
		Meaning: "the table that guards against a flush of nftables is missing",
		Fix:     "make other software flush only its own tables",
	})
	FirewallNotOpened = declare(ProblemKind{
		Code: "firewall-not-opened", Reason: Misconfigured,
		Meaning: "the accept rules cannot be added to the host's firewall",
		Fix:     "fix the cause that the message gives",
	})
	FirewallDrops = declare(ProblemKind{
		Code: "firewall-drops", Reason: Misconfigured, Effect: Drop, Fault: Firewall, Check: "firewall",
		Meaning: "the host's firewall drops Sallyport's packets",
		Fix:     "accept the tunnel's port, and traffic from and to its device",
	})
	FirewallOrPolicyDrops = declare(ProblemKind{
		Code: "firewall-or-policy-drops", Reason: Misconfigured, Effect: Drop, Severity: Warning, Check: "firewall",
		Meaning: "the host's firewall or a NetworkPolicy drops selected pods' packets",
		Fix:     "accept traffic from and to the tunnel device, unless a NetworkPolicy denies it",
	})
	FirewallReversePath = declare(ProblemKind{
		Code: "firewall-reverse-path", Reason: Misconfigured, Effect: Drop, Fault: ReversePath, Total: true,
		Meaning: "firewalld's strict reverse-path filter drops IPv6 VIPs' packets",
		Fix:     "set IPv6_rpfilter=loose",
	})
	RulesContested = declare(ProblemKind{
		Code: "rules-contested", Reason: Misconfigured, Effect: Drop, Fault: Rules,
		Meaning: "other software keeps changing Sallyport's rules or routes",
		Fix:     "find it with ip monitor or nft monitor, and make it ignore foreign entries",
	})
	ApplyStuck = declare(ProblemKind{
		Code: "apply-stuck", Reason: Misconfigured,
		Meaning: "a call into the kernel does not return",
		Fix:     "check the kernel log, and restart the process",
	})
	VIPLeftBehind = declare(ProblemKind{
		Code: "vip-left-behind", Reason: Misconfigured, Effect: Drop,
		Meaning: "other software has put a VIP on this host",
		Fix:     "remove the address, and stop that software",
	})
	VIPHasLocalRoute = declare(ProblemKind{
		Code: "vip-has-local-route", Reason: Misconfigured, Effect: Drop,
		Meaning: "other software has added a local route for a VIP",
		Fix:     "stop that software, and delete the route",
	})
	SecretExposed = declare(ProblemKind{
		Code: "secret-exposed", Reason: Misconfigured,
		Meaning: "other users of the host can read a secret",
		Fix:     "run chmod 600 on the file",
	})
	TokenFileUnreadable = declare(ProblemKind{
		Code: "token-file-unreadable", Reason: Unreadable,
		Meaning: "--http-token-file cannot be read",
		Fix:     "restore the file",
	})
	ARPIgnored = declare(ProblemKind{
		Code: "arp-ignored", Reason: Misconfigured, Effect: Drop, Fault: ARP, Check: "arp", Total: true,
		Meaning: "arp_ignore keeps the kernel from answering for a VIP",
		Fix:     "set arp_ignore to 0, or to 1 as kube-proxy's strict ARP does, both for the interface and in net.ipv4.conf.all",
	})
	RPFilterStrict = declare(ProblemKind{
		Code: "rp-filter-strict", Reason: Misconfigured, Effect: Drop, Fault: ReversePath,
		Meaning: "a strict rp_filter drops a VIP's packets",
		Fix:     "set rp_filter to 2",
	})
	InterfaceUnnumbered = declare(ProblemKind{
		Code: "interface-unnumbered", Reason: Misconfigured, Effect: Drop, Fault: ReversePath,
		Meaning: "rp_filter drops a VIP's packets on an interface without an IPv4 address",
		Fix:     "give the interface any IPv4 address",
	})
	SomePodsUnrouted = declare(ProblemKind{
		Code: "some-pods-unrouted", Reason: Misconfigured,
		Meaning: "a gateway's host has no route to some selected pods",
		Fix:     "add a route to the pod CIDR through any router",
	})
	AllPodsUnrouted = declare(ProblemKind{
		Code: "all-pods-unrouted", Reason: Misconfigured, Fault: ReversePath, Total: true,
		Meaning: "a gateway's host has no route to any selected pod",
		Fix:     "add a route to the pod CIDR through any router",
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
		Fix:     "raise the MTU on the path, or lower it on the node's interface",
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
		Fix:     "restart the agent, or give --http",
	})
)
