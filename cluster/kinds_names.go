package cluster

// Problems of FQDN destinations.
var (
	HostnameAwaited = declare(ProblemKind{
		Code: "hostname-awaited", Reason: NotResolved, Effect: Drop,
		Meaning: "a node has no addresses for a hostname yet, and blocks the route's pods",
	})
	HostnameRulesRefused = declare(ProblemKind{
		Code: "hostname-rules-refused", Reason: Misconfigured, Effect: Drop,
		Meaning: "a node's kernel refuses the rules for hostnames",
	})
	AgentNotFollowingNames = declare(ProblemKind{
		Code: "agent-not-following-names", Reason: NoAgent, Effect: Bypass,
		Meaning: "a node's agent does not fetch the hostnames' addresses",
	})
	WildcardsOverLimit = declare(ProblemKind{
		Code: "too-many-wildcards", Reason: Misconfigured,
		Meaning: "the routes' wildcards need too many rules",
	})
	DNSNotSeen = declare(ProblemKind{
		Code: "dns-not-seen", Reason: Misconfigured, Effect: Bypass,
		Meaning: "a selected pod connects, but none of its DNS responses passes netfilter",
	})
	DNSNotInspected = declare(ProblemKind{
		Code: "dns-not-inspected", Reason: Misconfigured, Effect: Drop,
		Meaning: "an agent cannot inspect DNS responses",
	})
	CNIHidesDNS = declare(ProblemKind{
		Code: "cni-hides-dns", Reason: Misconfigured, Effect: Bypass,
		Meaning: "the CNI hides DNS responses from netfilter",
	})
	DNSServersDisagree = declare(ProblemKind{
		Code: "dns-servers-disagree", Reason: NotResolved,
		Meaning: "a pod's DNS server and the gateways' return different addresses",
	})
	NameTooDeep = declare(ProblemKind{
		Code: "name-too-deep", Reason: NotResolved, Effect: Bypass,
		Meaning: "a pod resolves a name that has more labels than a wildcard matches",
	})
	WildcardFull = declare(ProblemKind{
		Code: "wildcard-full", Reason: NotResolved, Effect: Bypass,
		Meaning: "a wildcard has reached its limit of names",
	})
	HostnameUnresolved = declare(ProblemKind{
		Code: "hostname-unresolved", Reason: NotResolved,
		Meaning: "the gateways cannot resolve a hostname",
	})
	TooManyAddresses = declare(ProblemKind{
		Code: "too-many-addresses", Reason: NotResolved,
		Meaning: "a hostname has more addresses than are kept",
	})
	NamesNotReceived = declare(ProblemKind{
		Code: "names-not-received", Reason: Unreadable,
		Meaning: "a holder does not send the hostnames' addresses to a node",
	})
	DestinationsLinger = declare(ProblemKind{
		Code: "destinations-linger", Reason: NotResolved,
		Meaning: "removed destinations stay in effect while pods may have cached them",
	})
	HostnameResolved = declare(ProblemKind{
		Code: "hostname-resolved", Reason: Resolved,
		Meaning: "sallyport check has resolved a hostname",
	})
)
