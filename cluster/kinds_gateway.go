package cluster

// Problems of gateways and their VIPs.
var (
	VoterUnknown = declare(ProblemKind{
		Code: "voter-unknown", Reason: Misconfigured,
		Meaning: "--vote-only has a name that no Node has",
	})
	ZoneUnknown = declare(ProblemKind{
		Code: "zone-unknown", Reason: Misconfigured,
		Meaning: "no Node is in a VIP's zone",
	})
	OutsideGatewayIgnored = declare(ProblemKind{
		Code: "outside-gateway-ignored", Reason: Misconfigured,
		Meaning: "an entry of --outside-gateways clashes with a Node",
	})
	ReplicasEven = declare(ProblemKind{
		Code: "replicas-even", Reason: Misconfigured,
		Meaning: "the number of gateways is even",
	})
	GatewaysDisagree = declare(ProblemKind{
		Code: "gateways-disagree", Reason: Misconfigured,
		Meaning: "the gateways' election settings or VIPs differ",
	})
	VotersChanging = declare(ProblemKind{
		Code: "voters-changing", Reason: Voters,
		Meaning: "a change of the voters is under way",
	})
	GatewayNameTaken = declare(ProblemKind{
		Code: "gateway-name-taken", Reason: NameTaken,
		Meaning: "two gateways have one name",
	})
	GossipKeyWrong = declare(ProblemKind{
		Code: "gossip-key-wrong", Reason: WrongKey,
		Meaning: "another gateway has a different gossip key",
	})
	GatewayUnreachable = declare(ProblemKind{
		Code: "gateway-unreachable", Reason: Unreachable,
		Meaning: "another gateway does not answer",
	})
	JoinUnresolved = declare(ProblemKind{
		Code: "join-unresolved", Reason: Unreachable,
		Meaning: "a hostname in --join does not resolve",
	})
	GossipOtherProtocol = declare(ProblemKind{
		Code: "gossip-other-protocol", Reason: OtherProtocol,
		Meaning: "the gossip port receives packets that are not from a compatible gateway",
	})
	GossipTooLarge = declare(ProblemKind{
		Code: "gossip-too-large", Reason: TooLarge,
		Meaning: "an election message does not fit in a datagram",
	})
	KeyFileUnreadable = declare(ProblemKind{
		Code: "key-file-unreadable", Reason: Unreadable,
		Meaning: "--gossip-key-file cannot be used",
	})
	KeyFileDoubtful = declare(ProblemKind{
		Code: "key-file-doubtful", Reason: Misconfigured,
		Meaning: "a line of the key file may not be meant as a key",
	})
	KeyRotationWaits = declare(ProblemKind{
		Code: "key-rotation-waits", Reason: KeysDiffer,
		Meaning: "a gateway keeps a former key for the others' sake",
	})
	KeyRotationIncomplete = declare(ProblemKind{
		Code: "key-rotation-incomplete", Reason: KeysDiffer,
		Meaning: "the gateways' key files differ",
	})
	HolderReportsFault = declare(ProblemKind{
		Code: "holder-reports-fault", Reason: ImpairedHolder, Effect: Drop, CausesOthers: true,
		Meaning: "another gateway holds a VIP, and reports a fault",
	})
	VIPIsHostAddress = declare(ProblemKind{
		Code: "vip-is-host-address", Reason: Misconfigured,
		Meaning: "a VIP is a host's own address",
	})
	KubeletTookVIP = declare(ProblemKind{
		Code: "kubelet-took-vip", Reason: Misconfigured, Effect: Drop,
		Meaning: "a kubelet has taken a VIP for its node's address",
	})
	VIPOfOtherSoftware = declare(ProblemKind{
		Code: "vip-of-other-software", Reason: Duplicate,
		Meaning: "other software has a VIP on a gateway's host",
	})
	VIPUnplaceable = declare(ProblemKind{
		Code: "vip-unplaceable", Reason: Misconfigured,
		Meaning: "a VIP does not fit this host's interfaces",
	})
	VIPPlacement = declare(ProblemKind{
		Code: "vip-placement", Reason: Placement,
		Meaning: "prefer= has no effect, or a VIP may need node=",
	})
	VIPNodesMismatch = declare(ProblemKind{
		Code: "vip-nodes-mismatch", Reason: Misconfigured,
		Meaning: "too few gateways match a VIP's node=, or its holder does not",
	})
	AddressConflict = declare(ProblemKind{
		Code: "address-conflict", Reason: Duplicate, Effect: Drop,
		Meaning: "another host claims an egress IP that routes use",
	})
	SpareVIPOccupied = declare(ProblemKind{
		Code: "spare-vip-occupied", Reason: Duplicate,
		Meaning: "another host has a VIP that no route uses",
	})
	SpareVIPUnprobed = declare(ProblemKind{
		Code: "spare-vip-unprobed", Reason: Unreadable,
		Meaning: "the probe for another host with a VIP fails",
	})
	BlockOverlapsCluster = declare(ProblemKind{
		Code: "block-overlaps-cluster", Reason: Misconfigured,
		Meaning: "a block overlaps addresses of the cluster",
	})
	BlocksDiffer = declare(ProblemKind{
		Code: "blocks-differ", Reason: Misconfigured,
		Meaning: "two gateways have different blocks for a VIP",
	})
	BlockMissingHere = declare(ProblemKind{
		Code: "block-missing-here", Reason: Misconfigured, Fault: Block,
		Meaning: "this gateway lacks a block that routes use",
	})
	BlockMissingOnHolder = declare(ProblemKind{
		Code: "block-missing-on-holder", Reason: Misconfigured, Effect: Drop,
		Meaning: "the holder lacks a block that routes use",
	})
	BlockNotAnnounced = declare(ProblemKind{
		Code: "block-not-announced", Reason: Misconfigured, Fault: ARP,
		Meaning: "a gateway cannot answer ARP or NDP for a block",
	})
	BlockPartlyDelivered = declare(ProblemKind{
		Code: "block-partly-delivered", Reason: Undelivered,
		Meaning: "a router answers no ping from some addresses of a block",
	})
	BlockNotDelivered = declare(ProblemKind{
		Code: "block-not-delivered", Reason: Undelivered, Fault: BlockDelivery,
		Meaning: "a router answers the VIP, but a block's pings and connections get no replies",
	})
	BlockUnanswered = declare(ProblemKind{
		Code: "block-unanswered", Reason: Unanswered, Effect: Drop, Severity: Warning,
		Meaning: "a router answers no ping from a block",
	})
	SwitchPortRefusesVIP = declare(ProblemKind{
		Code: "switch-port-refuses-vip", Reason: Unheard, Fault: SwitchPort,
		Meaning: "a next hop answers the gateway's host, but not the VIP",
	})
	NextHopSilent = declare(ProblemKind{
		Code: "next-hop-silent", Reason: Unheard, Fault: NextHop | SecondNextHop,
		Meaning: "a next hop does not answer ARP or NDP as it should",
	})
	NextHopFilters = declare(ProblemKind{
		Code: "next-hop-filters", Reason: Unheard,
		Meaning: "a next hop leaves ARP or NDP unanswered, but carries traffic",
	})
	NeighbourSilent = declare(ProblemKind{
		Code: "neighbour-silent", Reason: Unheard,
		Meaning: "a partner on the VIP's link does not answer ARP or NDP",
	})
	NextHopIgnoresVIP = declare(ProblemKind{
		Code: "next-hop-ignores-vip", Reason: Unanswered,
		Meaning: "a next hop answers a ping from the host, but not from the VIP",
	})
	NextHopUnusable = declare(ProblemKind{
		Code: "next-hop-unusable", Reason: Misconfigured, Fault: NextHop, Total: true,
		Meaning: "a VIP's configured next hop cannot be used",
	})
	RoutingTableShared = declare(ProblemKind{
		Code: "routing-table-shared", Reason: Misconfigured,
		Meaning: "the VIPs have to share one routing table",
	})
	DestinationUnrouted = declare(ProblemKind{
		Code: "destination-unrouted", Reason: Misconfigured, Fault: Routing,
		Meaning: "a gateway's host has no route to a destination",
	})
	DestinationPartlyRouted = declare(ProblemKind{
		Code: "destination-partly-routed", Reason: Unanswered, Effect: Drop, Severity: Warning,
		Meaning: "a gateway's host has a route to only a part of a destination",
	})
	OtherEgressInterface = declare(ProblemKind{
		Code: "other-egress-interface", Reason: Misconfigured,
		Meaning: "a VIP's traffic leaves through another interface than the VIP's",
	})
	TunnelFiltered = declare(ProblemKind{
		Code: "tunnel-filtered", Reason: Unanswered,
		Meaning: "a node answers a ping, but not through the tunnel",
	})
	ReplicationFails = declare(ProblemKind{
		Code: "replication-fails", Reason: Unreadable,
		Meaning: "a standby cannot store the holder's connections",
	})
	AuditLogFails = declare(ProblemKind{
		Code: "audit-log-fails", Reason: Unreadable,
		Meaning: "audit records are delayed or lost",
	})
	GRONotSplit = declare(ProblemKind{
		Code: "gro-not-split", Reason: Misconfigured,
		Meaning: "a gateway cannot split GRO packets before it relays them",
	})
	GROBreaksRelay = declare(ProblemKind{
		Code: "gro-breaks-relay", Reason: Misconfigured, Effect: Drop,
		Meaning: "the relay of routed VIPs drops the datagrams that GRO has merged",
	})
	SegmentPeerSilent = declare(ProblemKind{
		Code: "segment-peer-silent", Reason: Misconfigured, Effect: Drop,
		Meaning: "another gateway is not heard on the segment for routed VIPs",
	})
	HealthPortFails = declare(ProblemKind{
		Code: "health-port-fails", Reason: Misconfigured,
		Meaning: "a gateway cannot serve a cloud's health check",
	})
	VIPRelayed = declare(ProblemKind{
		Code: "vip-relayed", Reason: Relayed,
		Meaning: "the network delivers a VIP to a gateway that does not hold it",
	})
	CloudNotDelivering = declare(ProblemKind{
		Code: "cloud-not-delivering", Reason: NotDelivered, Effect: Drop,
		Meaning: "the cloud does not deliver a VIP to its holder",
	})
	MoverFailing = declare(ProblemKind{
		Code: "mover-failing", Reason: MoverFails, Fault: Mover,
		Meaning: "a gateway's mover fails",
	})
	CloudAddressContested = declare(ProblemKind{
		Code: "cloud-address-contested", Reason: Contested,
		Meaning: "other software keeps assigning a VIP in the cloud",
	})
)
