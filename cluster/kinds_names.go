package cluster

// Problems of FQDN destinations.
var (
	HostnameAwaited = declare(ProblemKind{
		Code: "hostname-awaited", Reason: NotResolved, Effect: Drop,
		Meaning: "a node has no addresses for a hostname yet, and blocks the route's pods",
		Fix:     "check that the VIP has a holder, and that the node reaches --names-port",
	})
	HostnameRulesRefused = declare(ProblemKind{
		Code: "hostname-rules-refused", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node's kernel refuses the rules for hostnames",
		Fix:     "upgrade the kernel, or list CIDRs",
	})
	AgentNotFollowingNames = declare(ProblemKind{
		Code: "agent-not-following-names", Reason: NoAgent, Effect: Bypass,
		Meaning: "a node's agent does not fetch the hostnames' addresses",
		Fix:     "check that the agent runs, and reaches --names-port at the VIP",
	})
	WildcardsOverLimit = declare(ProblemKind{
		Code: "too-many-wildcards", Reason: Misconfigured,
		Meaning: "the routes' wildcards need too many rules",
		Fix:     "use fewer wildcards",
	})
	DNSNotSeen = declare(ProblemKind{
		Code: "dns-not-seen", Reason: Misconfigured, Effect: Bypass,
		Meaning: "a selected pod connects, but none of its DNS responses passes netfilter",
		Fix:     "let the pods' DNS pass netfilter, or list CIDRs",
	})
	DNSNotInspected = declare(ProblemKind{
		Code: "dns-not-inspected", Reason: Misconfigured, Effect: Drop,
		Meaning: "an agent cannot inspect DNS responses",
		Fix:     "load the modules nfnetlink_queue and nft_queue, or change --names-port",
	})
	CNIHidesDNS = declare(ProblemKind{
		Code: "cni-hides-dns", Reason: Misconfigured, Effect: Bypass,
		Meaning: "the CNI hides DNS responses from netfilter",
		Fix:     "change the CNI setting that the message gives, or list CIDRs",
	})
	DNSServersDisagree = declare(ProblemKind{
		Code: "dns-servers-disagree", Reason: NotResolved,
		Meaning: "a pod's DNS server and the gateways' return different addresses",
		Fix:     "give the gateways a --names-server that agrees with the pod's",
	})
	NameTooDeep = declare(ProblemKind{
		Code: "name-too-deep", Reason: NotResolved, Effect: Bypass,
		Meaning: "a pod resolves a name that has more labels than a wildcard matches",
		Fix:     "use a wildcard with two asterisks",
	})
	WildcardFull = declare(ProblemKind{
		Code: "wildcard-full", Reason: NotResolved, Effect: Bypass,
		Meaning: "a wildcard has reached its limit of names",
		Fix:     "use narrower wildcards, or list the partner's CIDR",
	})
	HostnameUnresolved = declare(ProblemKind{
		Code: "hostname-unresolved", Reason: NotResolved,
		Meaning: "the gateways cannot resolve a hostname",
		Fix:     "correct the name, or give the gateways a --names-server that knows it",
	})
	TooManyAddresses = declare(ProblemKind{
		Code: "too-many-addresses", Reason: NotResolved,
		Meaning: "a hostname has more addresses than are kept",
		Fix:     "list the partner's CIDR",
	})
	NamesNotReceived = declare(ProblemKind{
		Code: "names-not-received", Reason: Unreadable,
		Meaning: "a holder does not send the hostnames' addresses to a node",
		Fix:     "allow TCP to --names-port at the VIP",
	})
	DestinationsLinger = declare(ProblemKind{
		Code: "destinations-linger", Reason: NotResolved,
		Meaning: "removed destinations stay in effect while pods may have cached them",
		Fix:     "wait",
	})
	HostnameResolved = declare(ProblemKind{
		Code: "hostname-resolved", Reason: Resolved,
		Meaning: "sallyport check has resolved a hostname",
		Fix:     "compare the addresses with the partner's",
	})
)
