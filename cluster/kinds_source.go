package cluster

// Problems of the source of the cluster state: the API server, or a directory of manifests.
var (
	ObjectInvalid = declare(ProblemKind{
		Code: "object-invalid", Reason: Invalid,
		Meaning: "an object fails validation",
	})
	ObjectDuplicated = declare(ProblemKind{
		Code: "object-duplicated", Reason: Duplicate,
		Meaning: "two objects have one name",
	})
	NodeAddressShared = declare(ProblemKind{
		Code: "node-address-shared", Reason: Duplicate,
		Meaning: "two Nodes have one address",
	})
	PodCIDRsOverlap = declare(ProblemKind{
		Code: "pod-cidrs-overlap", Reason: Duplicate,
		Meaning: "two Nodes' pod CIDRs overlap",
	})
	TemplateNotChecked = declare(ProblemKind{
		Code: "template-not-checked", Reason: Unreadable,
		Meaning: "sallyport check has skipped a template",
	})
	FileUnreadable = declare(ProblemKind{
		Code: "file-unreadable", Reason: Unreadable,
		Meaning: "a manifest cannot be read or parsed",
	})
	DirectoryUnreadable = declare(ProblemKind{
		Code: "directory-unreadable", Reason: Unreadable, Fault: StaleView,
		Meaning: "a directory of manifests cannot be read",
	})
	SourceEmpty = declare(ProblemKind{
		Code: "source-empty", Reason: Unreadable, Fault: StaleView,
		Meaning: "the source has no objects at all",
	})
	APIServerEmpty = declare(ProblemKind{
		Code: "api-server-empty", Reason: Unreadable,
		Meaning: "the API server lists no nodes",
	})
	APIServerFails = declare(ProblemKind{
		Code: "api-server-fails", Reason: Unreadable, Fault: Credentials | StaleView,
		Meaning: "the API server cannot be reached, or refuses a watch",
	})
	TokenExpires = declare(ProblemKind{
		Code: "token-expires", Reason: Misconfigured,
		Meaning: "a gateway's token is in the last tenth of its life",
	})
	TokenExpired = declare(ProblemKind{
		Code: "token-expired", Reason: Unreadable, Fault: Credentials,
		Meaning: "a gateway's token has expired",
	})
	GatewayNodesIgnored = declare(ProblemKind{
		Code: "gateway-nodes-ignored", Reason: Misconfigured,
		Meaning: "an agent cannot use --gateway-nodes, and watches all Nodes",
	})
	NoGatewayPods = declare(ProblemKind{
		Code: "no-gateway-pods", Reason: Misconfigured,
		Meaning: "the selector in --join matches no scheduled pod",
	})
	NodeNotPatched = declare(ProblemKind{
		Code: "node-not-patched", Reason: Misconfigured,
		Meaning: "an agent cannot patch its Node",
	})
	StateNotSaved = declare(ProblemKind{
		Code: "state-not-saved", Reason: Misconfigured,
		Meaning: "a file in --state-dir cannot be written",
	})
)
