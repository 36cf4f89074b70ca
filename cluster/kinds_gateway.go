package cluster

// Problems of gateways and their VIPs.
var (
	VoterUnknown = declare(ProblemKind{
		Code: "voter-unknown", Reason: Misconfigured,
		Meaning: "--vote-only has a name that no Node has",
		Fix:     "give the name of the voter's Node",
	})
	ZoneUnknown = declare(ProblemKind{
		Code: "zone-unknown", Reason: Misconfigured,
		Meaning: "no Node is in a VIP's zone",
		Fix:     "give the value of the Nodes' label topology.kubernetes.io/zone",
	})
	OutsideGatewayIgnored = declare(ProblemKind{
		Code: "outside-gateway-ignored", Reason: Misconfigured,
		Meaning: "an entry of --outside-gateways clashes with a Node",
		Fix:     "correct or remove the entry",
	})
	ReplicasEven = declare(ProblemKind{
		Code: "replicas-even", Reason: Misconfigured,
		Meaning: "the number of gateways is even",
		Fix:     "run an odd number",
	})
	GatewaysDisagree = declare(ProblemKind{
		Code: "gateways-disagree", Reason: Misconfigured,
		Meaning: "the gateways' election settings or VIPs differ",
		Fix:     "give all gateways the same flags",
	})
	VotersChanging = declare(ProblemKind{
		Code: "voters-changing", Reason: Voters,
		Meaning: "a change of the voters is under way",
		Fix:     "take the next step that the message gives",
	})
	GatewayNameTaken = declare(ProblemKind{
		Code: "gateway-name-taken", Reason: NameTaken,
		Meaning: "two gateways have one name",
		Fix:     "give one of them another --name",
	})
	GossipKeyWrong = declare(ProblemKind{
		Code: "gossip-key-wrong", Reason: WrongKey,
		Meaning: "another gateway has a different gossip key",
		Fix:     "put the same key file on all gateways",
	})
	GatewayUnreachable = declare(ProblemKind{
		Code: "gateway-unreachable", Reason: Unreachable,
		Meaning: "another gateway does not answer",
		Fix:     "check that it runs, and allow UDP and TCP to --gossip-port",
	})
	JoinUnresolved = declare(ProblemKind{
		Code: "join-unresolved", Reason: Unreachable,
		Meaning: "a hostname in --join does not resolve",
		Fix:     "correct the name, or give addresses",
	})
	GossipOtherProtocol = declare(ProblemKind{
		Code: "gossip-other-protocol", Reason: OtherProtocol,
		Meaning: "the gossip port receives packets that are not from a compatible gateway",
		Fix:     "check the sender's version and --gossip-port",
	})
	GossipTooLarge = declare(ProblemKind{
		Code: "gossip-too-large", Reason: TooLarge,
		Meaning: "an election message does not fit in a datagram",
		Fix:     "configure fewer VIPs",
	})
	KeyFileUnreadable = declare(ProblemKind{
		Code: "key-file-unreadable", Reason: Unreadable,
		Meaning: "--gossip-key-file cannot be used",
		Fix:     "correct the file before the gateway restarts",
	})
	KeyFileDoubtful = declare(ProblemKind{
		Code: "key-file-doubtful", Reason: Misconfigured,
		Meaning: "a line of the key file may not be meant as a key",
		Fix:     "check the file",
	})
	KeyRotationWaits = declare(ProblemKind{
		Code: "key-rotation-waits", Reason: KeysDiffer,
		Meaning: "a gateway keeps a former key for the others' sake",
		Fix:     "give all gateways the same key file",
	})
	KeyRotationIncomplete = declare(ProblemKind{
		Code: "key-rotation-incomplete", Reason: KeysDiffer,
		Meaning: "the gateways' key files differ",
		Fix:     "wait before the next step of the rotation",
	})
	HolderReportsFault = declare(ProblemKind{
		Code: "holder-reports-fault", Reason: ImpairedHolder, Effect: Drop, CausesOthers: true,
		Meaning: "another gateway holds a VIP, and reports a fault",
		Fix:     "run sallyport status on that gateway's node",
	})
	VIPIsHostAddress = declare(ProblemKind{
		Code: "vip-is-host-address", Reason: Misconfigured,
		Meaning: "a VIP is a host's own address",
		Fix:     "choose an unused address, or remove a leftover of software such as keepalived",
	})
	KubeletTookVIP = declare(ProblemKind{
		Code: "kubelet-took-vip", Reason: Misconfigured, Effect: Drop,
		Meaning: "a kubelet has taken a VIP for its node's address",
		Fix:     "give that kubelet --node-ip",
	})
	VIPOfOtherSoftware = declare(ProblemKind{
		Code: "vip-of-other-software", Reason: Duplicate,
		Meaning: "other software has a VIP on a gateway's host",
		Fix:     "remove it from --vip, or from that host",
	})
	VIPUnplaceable = declare(ProblemKind{
		Code: "vip-unplaceable", Reason: Misconfigured,
		Meaning: "a VIP does not fit this host's interfaces",
		Fix:     "correct --vip, or the interface",
	})
	VIPPlacement = declare(ProblemKind{
		Code: "vip-placement", Reason: Placement,
		Meaning: "prefer= has no effect, or a VIP may need node=",
		Fix:     "follow the message",
	})
	VIPNodesMismatch = declare(ProblemKind{
		Code: "vip-nodes-mismatch", Reason: Misconfigured,
		Meaning: "too few gateways match a VIP's node=, or its holder does not",
		Fix:     "correct the nodes' labels, or node=",
	})
	AddressConflict = declare(ProblemKind{
		Code: "address-conflict", Reason: Duplicate, Effect: Drop,
		Meaning: "another host claims an egress IP that routes use",
		Fix:     "remove the address from that host",
	})
	SpareVIPOccupied = declare(ProblemKind{
		Code: "spare-vip-occupied", Reason: Duplicate,
		Meaning: "another host has a VIP that no route uses",
		Fix:     "remove it from --vip",
	})
	SpareVIPUnprobed = declare(ProblemKind{
		Code: "spare-vip-unprobed", Reason: Unreadable,
		Meaning: "the probe for another host with a VIP fails",
		Fix:     "fix the cause that the message gives",
	})
	BlockOverlapsCluster = declare(ProblemKind{
		Code: "block-overlaps-cluster", Reason: Misconfigured,
		Meaning: "a block overlaps addresses of the cluster",
		Fix:     "choose unused addresses",
	})
	BlocksDiffer = declare(ProblemKind{
		Code: "blocks-differ", Reason: Misconfigured,
		Meaning: "two gateways have different blocks for a VIP",
		Fix:     "give all gateways the same --vip",
	})
	BlockMissingHere = declare(ProblemKind{
		Code: "block-missing-here", Reason: Misconfigured, Fault: Block,
		Meaning: "this gateway lacks a block that routes use",
		Fix:     "give all gateways the same --vip",
	})
	BlockMissingOnHolder = declare(ProblemKind{
		Code: "block-missing-on-holder", Reason: Misconfigured, Effect: Drop,
		Meaning: "the holder lacks a block that routes use",
		Fix:     "run sallyport handover, and give all gateways the same --vip",
	})
	BlockNotAnnounced = declare(ProblemKind{
		Code: "block-not-announced", Reason: Misconfigured, Fault: ARP,
		Meaning: "a gateway cannot answer ARP or NDP for a block",
		Fix:     "fix the cause that the message gives",
	})
	BlockPartlyDelivered = declare(ProblemKind{
		Code: "block-partly-delivered", Reason: Undelivered,
		Meaning: "a router answers no ping from some addresses of a block",
		Fix:     "route the whole block to the VIP",
	})
	BlockNotDelivered = declare(ProblemKind{
		Code: "block-not-delivered", Reason: Undelivered, Fault: BlockDelivery,
		Meaning: "a router answers the VIP, but a block's pings and connections get no replies",
		Fix:     "route the block to the VIP, and check the switch port",
	})
	BlockUnanswered = declare(ProblemKind{
		Code: "block-unanswered", Reason: Unanswered, Effect: Drop, Severity: Warning,
		Meaning: "a router answers no ping from a block",
		Fix:     "route the block to the VIP, unless the router only filters pings",
	})
	SwitchPortRefusesVIP = declare(ProblemKind{
		Code: "switch-port-refuses-vip", Reason: Unheard, Fault: SwitchPort,
		Meaning: "a next hop answers the gateway's host, but not the VIP",
		Fix:     "allow the VIP on the gateway's switch port",
	})
	NextHopSilent = declare(ProblemKind{
		Code: "next-hop-silent", Reason: Unheard, Fault: NextHop | SecondNextHop,
		Meaning: "a next hop does not answer ARP or NDP as it should",
		Fix:     "check the router, and the gateway's switch port",
	})
	NextHopFilters = declare(ProblemKind{
		Code: "next-hop-filters", Reason: Unheard,
		Meaning: "a next hop leaves ARP or NDP unanswered, but carries traffic",
		Fix:     "check for a filter or a rate limit",
	})
	NeighbourSilent = declare(ProblemKind{
		Code: "neighbour-silent", Reason: Unheard,
		Meaning: "a partner on the VIP's link does not answer ARP or NDP",
		Fix:     "check that the partner is up",
	})
	NextHopIgnoresVIP = declare(ProblemKind{
		Code: "next-hop-ignores-vip", Reason: Unanswered,
		Meaning: "a next hop answers a ping from the host, but not from the VIP",
		Fix:     "check the router's filters and its ARP entry for the VIP",
	})
	NextHopUnusable = declare(ProblemKind{
		Code: "next-hop-unusable", Reason: Misconfigured, Fault: NextHop, Total: true,
		Meaning: "a VIP's configured next hop cannot be used",
		Fix:     "correct gateway= in --vip",
	})
	RoutingTableShared = declare(ProblemKind{
		Code: "routing-table-shared", Reason: Misconfigured,
		Meaning: "the VIPs have to share one routing table",
		Fix:     "widen --mark-mask, or use fewer VIPs",
	})
	DestinationUnrouted = declare(ProblemKind{
		Code: "destination-unrouted", Reason: Misconfigured, Fault: Routing,
		Meaning: "a gateway's host has no route to a destination",
		Fix:     "give the host a route",
	})
	DestinationPartlyRouted = declare(ProblemKind{
		Code: "destination-partly-routed", Reason: Unanswered, Effect: Drop, Severity: Warning,
		Meaning: "a gateway's host has a route to only a part of a destination",
		Fix:     "give the host a route",
	})
	OtherEgressInterface = declare(ProblemKind{
		Code: "other-egress-interface", Reason: Misconfigured,
		Meaning: "a VIP's traffic leaves through another interface than the VIP's",
		Fix:     "give the VIP a next hop with gateway=",
	})
	TunnelFiltered = declare(ProblemKind{
		Code: "tunnel-filtered", Reason: Unanswered,
		Meaning: "a node answers a ping, but not through the tunnel",
		Fix:     "allow the tunnel's UDP port in the network's firewalls",
	})
	ReplicationFails = declare(ProblemKind{
		Code: "replication-fails", Reason: Unreadable,
		Meaning: "a standby cannot store the holder's connections",
		Fix:     "check the standby's conntrack table and log",
	})
	AuditLogFails = declare(ProblemKind{
		Code: "audit-log-fails", Reason: Unreadable,
		Meaning: "audit records are delayed or lost",
		Fix:     "check the disk of --audit-log, or restart the gateway",
	})
	GRONotSplit = declare(ProblemKind{
		Code: "gro-not-split", Reason: Misconfigured,
		Meaning: "a gateway cannot split GRO packets before it relays them",
		Fix:     "fix the cause that the message gives",
	})
	GROBreaksRelay = declare(ProblemKind{
		Code: "gro-breaks-relay", Reason: Misconfigured, Effect: Drop,
		Meaning: "the relay of routed VIPs drops the datagrams that GRO has merged",
		Fix:     "turn the feature off with ethtool -K",
	})
	SegmentPeerSilent = declare(ProblemKind{
		Code: "segment-peer-silent", Reason: Misconfigured, Effect: Drop,
		Meaning: "another gateway is not heard on the segment for routed VIPs",
		Fix:     "allow UDP to --segment-port between the gateways",
	})
	HealthPortFails = declare(ProblemKind{
		Code: "health-port-fails", Reason: Misconfigured,
		Meaning: "a gateway cannot serve a cloud's health check",
		Fix:     "free --health-port, or choose another",
	})
	VIPRelayed = declare(ProblemKind{
		Code: "vip-relayed", Reason: Relayed,
		Meaning: "the network delivers a VIP to a gateway that does not hold it",
		Fix:     "check the holder's BGP session, or run sallyport handover",
	})
	CloudNotDelivering = declare(ProblemKind{
		Code: "cloud-not-delivering", Reason: NotDelivered, Effect: Drop,
		Meaning: "the cloud does not deliver a VIP to its holder",
		Fix:     "check the mover's error, and the provider's status",
	})
	MoverFailing = declare(ProblemKind{
		Code: "mover-failing", Reason: MoverFails, Fault: Mover,
		Meaning: "a gateway's mover fails",
		Fix:     "check the mover's error and credentials",
	})
	CloudAddressContested = declare(ProblemKind{
		Code: "cloud-address-contested", Reason: Contested,
		Meaning: "other software keeps assigning a VIP in the cloud",
		Fix:     "find it in the cloud's audit log, and stop it",
	})
)
