package cluster

// Problems of EgressRoutes.
var (
	RouteMatchesAPIServer = declare(ProblemKind{
		Code: "route-matches-api-server", Reason: Misconfigured,
		Meaning: "a destination contains the cluster's API server",
		Fix:     "add the server's address to except, or list it as a destination",
	})
	PoolSharesVIP = declare(ProblemKind{
		Code: "pool-shares-vip", Reason: Misconfigured,
		Meaning: "a pool has two addresses of one VIP and its block",
		Fix:     "keep one address of each VIP",
	})
	CallbacksOnBlock = declare(ProblemKind{
		Code: "callbacks-on-block", Reason: Misconfigured,
		Meaning: "a route with a block's address has callbacks",
		Fix:     "put the callbacks into a route with a VIP",
	})
	RouteDeleted = declare(ProblemKind{
		Code: "route-deleted", Reason: UnknownRoute, Effect: Drop, Severity: Warning,
		Meaning: "a deleted route still blocks its destinations",
		Fix:     "create the route again, or wait",
	})
	RouteMatchesPods = declare(ProblemKind{
		Code: "route-matches-pods", Reason: Misconfigured,
		Meaning: "a destination contains a pod that is in no pod CIDR",
		Fix:     "add the pod network to except",
	})
	SelectorHasForeignLabel = declare(ProblemKind{
		Code: "selector-has-foreign-label", Reason: Misconfigured,
		Meaning: "podSelector uses a label that pods do not have",
		Fix:     "select by a label of the pods themselves",
	})
	RouteVIPMisplaced = declare(ProblemKind{
		Code: "route-vip-misplaced", Reason: Misconfigured,
		Meaning: "a route's VIP is an address that no gateway can hold",
		Fix:     "choose an unused address on the gateways' network",
	})
	DestinationInServiceCIDR = declare(ProblemKind{
		Code: "destination-in-service-cidr", Reason: Misconfigured,
		Meaning: "a destination is in the Service CIDR",
		Fix:     "list the addresses of the Service's endpoints",
	})
	DestinationIsClusterIP = declare(ProblemKind{
		Code: "destination-is-cluster-ip", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node has rejected connections to a destination that is a ClusterIP",
		Fix:     "list the addresses of the Service's endpoints",
	})
	DestinationInPodPool = declare(ProblemKind{
		Code: "destination-in-pod-pool", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node has dropped connections to a wide destination inside the pod pool",
		Fix:     "list the partner as a hostname or as CIDRs of at most 256 addresses",
	})
	DestinationExcluded = declare(ProblemKind{
		Code: "destination-excluded", Reason: Misconfigured,
		Meaning: "nothing is left of a destination outside its exceptions and the cluster's own addresses",
		Fix:     "remove the destination, or shorten except",
	})
	FamilyBlocked = declare(ProblemKind{
		Code: "family-blocked", Reason: OneFamily,
		Meaning: "a route blocks an address family for which it has no VIP",
		Fix:     "add a VIP of that family if the partner needs it",
	})
	FamilyNotCovered = declare(ProblemKind{
		Code: "family-not-covered", Reason: OneFamily, Effect: Bypass,
		Meaning: "a route lists only one of the pods' two address families",
		Fix:     "add the partner's CIDRs of the other family",
	})
	SelectsNoNamespace = declare(ProblemKind{
		Code: "selects-no-namespace", Reason: UnknownNamespace, Effect: Bypass,
		Meaning: "namespaceSelector matches no namespace",
		Fix:     "label the namespace, or correct the selector",
	})
	SelectsNoPod = declare(ProblemKind{
		Code: "selects-no-pod", Reason: Misconfigured, Effect: Bypass,
		Meaning: "podSelector matches no pod",
		Fix:     "label the pods, or correct the selector",
	})
	TooManyVIPs = declare(ProblemKind{
		Code: "too-many-vips", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node has no fwmark left for a route's VIP",
		Fix:     "widen --mark-mask, or use fewer VIPs",
	})
	VIPNotConfigured = declare(ProblemKind{
		Code: "vip-not-configured", Reason: UnknownVIP, Effect: Drop,
		Meaning: "no gateway is configured with a route's VIP",
		Fix:     "add the VIP to --vip, or correct the route",
	})
	RoutesOverlap = declare(ProblemKind{
		Code: "routes-overlap", Reason: Overlap,
		Meaning: "two routes of a pod treat the same packets differently",
		Fix:     "narrow one route, or give the pod only one",
	})
	NodeWithoutAgent = declare(ProblemKind{
		Code: "node-without-agent", Reason: NoAgent, Effect: Bypass,
		Meaning: "selected pods run on a node without an agent",
		Fix:     "check the DaemonSet's tolerations and nodeSelector",
	})
	AgentLacksBlock = declare(ProblemKind{
		Code: "agent-lacks-block", Reason: Outdated, Effect: Bypass, Severity: Warning,
		Meaning: "an agent does not know the block of a route's address",
		Fix:     "give the agent the gateways' --vip",
	})
	PartnerStoppedAnswering = declare(ProblemKind{
		Code: "partner-stopped-answering", Reason: PartnerFails, Effect: Drop, OwnCause: true,
		Meaning: "a destination answers none of a route's new connections",
		Fix:     "ask the partner whether it is up, and allows the egress IP",
	})
	PartnerSilent = declare(ProblemKind{
		Code: "partner-silent", Reason: Unanswered, Effect: Drop, Severity: Warning, OwnCause: true,
		Meaning: "no recent connection to a partner has had a reply",
		Fix:     "ask the partner whether it is up, and allows the egress IP",
	})
	PartnerListCut = declare(ProblemKind{
		Code: "partner-list-cut", Reason: PartnerFails, Effect: Drop, CausesOthers: true,
		Meaning: "a holder has more failing partners than it can tell the other gateways",
		Fix:     "read the holder's status, which has them all",
	})
	NoAuditLog = declare(ProblemKind{
		Code: "no-audit-log", Reason: Misconfigured,
		Meaning: "a route has audit: true, and a gateway keeps no audit log",
		Fix:     "choose an output with --audit-log",
	})
	FarOverBandwidth = declare(ProblemKind{
		Code: "far-over-bandwidth", Reason: OverLimit, Effect: Drop, Severity: Warning,
		Meaning: "a route drops more than its bandwidth limit lets pass",
		Fix:     "give the busiest pod its own route, or raise the limit",
	})
	OverBandwidth = declare(ProblemKind{
		Code: "over-bandwidth", Reason: OverLimit,
		Meaning: "a route drops packets above its bandwidth limit",
		Fix:     "give the busiest pod its own route, or raise the limit",
	})
	BandwidthNotEnforced = declare(ProblemKind{
		Code: "bandwidth-not-enforced", Reason: Misconfigured,
		Meaning: "a gateway's kernel cannot limit bandwidth",
		Fix:     "use a kernel with CONFIG_NFT_LIMIT",
	})
	ProxyRefusesNamespace = declare(ProblemKind{
		Code: "proxy-refuses-namespace", Reason: NotAllowed, Effect: Drop,
		Meaning: "a proxy's forward refuses the pods of a namespace",
		Fix:     "permit that namespace, or stop its calls",
	})
	RouteDropping = declare(ProblemKind{
		Code: "route-dropping", Effect: Drop,
		Meaning: "the gateways report that a route drops traffic, with the reason of its condition Dropping",
		Fix:     "run kubectl sallyport status",
	})
	RoutesNotReady = declare(ProblemKind{
		Code: "routes-not-ready", Effect: Drop,
		Meaning: "some EgressRoutes are not ready",
		Fix:     "run kubectl get egressroutes -o wide",
	})
)
