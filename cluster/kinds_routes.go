package cluster

// Problems of EgressRoutes.
var (
	RouteMatchesAPIServer = declare(ProblemKind{
		Code: "route-matches-api-server", Reason: Misconfigured,
		Meaning: "a destination contains the cluster's API server",
	})
	PoolSharesVIP = declare(ProblemKind{
		Code: "pool-shares-vip", Reason: Misconfigured,
		Meaning: "a pool has two addresses of one VIP and its block",
	})
	CallbacksOnBlock = declare(ProblemKind{
		Code: "callbacks-on-block", Reason: Misconfigured,
		Meaning: "a route with a block's address has callbacks",
	})
	RouteDeleted = declare(ProblemKind{
		Code: "route-deleted", Reason: UnknownRoute, Effect: Drop, Severity: Warning,
		Meaning: "a deleted route still blocks its destinations",
	})
	RouteMatchesPods = declare(ProblemKind{
		Code: "route-matches-pods", Reason: Misconfigured,
		Meaning: "a destination contains a pod that is in no pod CIDR",
	})
	SelectorHasForeignLabel = declare(ProblemKind{
		Code: "selector-has-foreign-label", Reason: Misconfigured,
		Meaning: "podSelector uses a label that pods do not have",
	})
	RouteVIPMisplaced = declare(ProblemKind{
		Code: "route-vip-misplaced", Reason: Misconfigured,
		Meaning: "a route's VIP is an address that no gateway can hold",
	})
	DestinationInServiceCIDR = declare(ProblemKind{
		Code: "destination-in-service-cidr", Reason: Misconfigured,
		Meaning: "a destination is in the Service CIDR",
	})
	DestinationIsClusterIP = declare(ProblemKind{
		Code: "destination-is-cluster-ip", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node has rejected connections to a destination that is a ClusterIP",
	})
	DestinationInPodPool = declare(ProblemKind{
		Code: "destination-in-pod-pool", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node has dropped connections to a wide destination inside the pod pool",
	})
	DestinationInBlock = declare(ProblemKind{
		Code: "destination-in-block", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node has rejected connections to a destination inside a block",
	})
	DestinationExcluded = declare(ProblemKind{
		Code: "destination-excluded", Reason: Misconfigured,
		Meaning: "nothing is left of a destination outside its exceptions and the cluster's own addresses",
	})
	FamilyBlocked = declare(ProblemKind{
		Code: "family-blocked", Reason: OneFamily,
		Meaning: "a route blocks an address family for which it has no VIP",
	})
	FamilyNotCovered = declare(ProblemKind{
		Code: "family-not-covered", Reason: OneFamily, Effect: Bypass,
		Meaning: "a route lists only one of the pods' two address families",
	})
	SelectsNoNamespace = declare(ProblemKind{
		Code: "selects-no-namespace", Reason: UnknownNamespace, Effect: Bypass,
		Meaning: "namespaceSelector matches no namespace",
	})
	SelectsNoPod = declare(ProblemKind{
		Code: "selects-no-pod", Reason: Misconfigured, Effect: Bypass,
		Meaning: "podSelector matches no pod",
	})
	TooManyVIPs = declare(ProblemKind{
		Code: "too-many-vips", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node has no fwmark left for a route's VIP",
	})
	VIPNotConfigured = declare(ProblemKind{
		Code: "vip-not-configured", Reason: UnknownVIP, Effect: Drop,
		Meaning: "no gateway is configured with a route's VIP",
	})
	RoutesOverlap = declare(ProblemKind{
		Code: "routes-overlap", Reason: Overlap,
		Meaning: "two routes of a pod treat the same packets differently",
	})
	NodeWithoutAgent = declare(ProblemKind{
		Code: "node-without-agent", Reason: NoAgent, Effect: Bypass,
		Meaning: "selected pods run on a node without an agent",
	})
	AgentLacksBlock = declare(ProblemKind{
		Code: "agent-lacks-block", Reason: Outdated, Effect: Bypass, Severity: Warning,
		Meaning: "an agent does not know the block of a route's address",
	})
	PartnerStoppedAnswering = declare(ProblemKind{
		Code: "partner-stopped-answering", Reason: PartnerFails, Effect: Drop, OwnCause: true,
		Meaning: "a destination answers none of a route's new connections",
	})
	PartnerSilent = declare(ProblemKind{
		Code: "partner-silent", Reason: Unanswered, Effect: Drop, Severity: Warning, OwnCause: true,
		Meaning: "no recent connection to a partner has had a reply",
	})
	PartnerListCut = declare(ProblemKind{
		Code: "partner-list-cut", Reason: PartnerFails, Effect: Drop, CausesOthers: true,
		Meaning: "a holder has more failing partners than it can tell the other gateways",
	})
	NoAuditLog = declare(ProblemKind{
		Code: "no-audit-log", Reason: Misconfigured,
		Meaning: "a route has audit: true, and a gateway keeps no audit log",
	})
	FarOverBandwidth = declare(ProblemKind{
		Code: "far-over-bandwidth", Reason: OverLimit, Effect: Drop, Severity: Warning,
		Meaning: "a route drops more than its bandwidth limit lets pass",
	})
	OverBandwidth = declare(ProblemKind{
		Code: "over-bandwidth", Reason: OverLimit,
		Meaning: "a route drops packets above its bandwidth limit",
	})
	BandwidthNotEnforced = declare(ProblemKind{
		Code: "bandwidth-not-enforced", Reason: Misconfigured,
		Meaning: "a gateway's kernel cannot limit bandwidth",
	})
	ProxyRefusesNamespace = declare(ProblemKind{
		Code: "proxy-refuses-namespace", Reason: NotAllowed, Effect: Drop,
		Meaning: "a proxy's forward refuses the pods of a namespace",
	})
	RouteDropping = declare(ProblemKind{
		Code: "route-dropping", Effect: Drop,
		Meaning: "the gateways report that a route drops traffic, with the reason of its condition Dropping",
	})
	RoutesNotReady = declare(ProblemKind{
		Code: "routes-not-ready", Effect: Drop,
		Meaning: "some EgressRoutes are not ready",
	})
)
