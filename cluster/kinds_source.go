package cluster

// Problems of the source of the cluster state: the API server, or a directory of manifests.
var (
	ObjectInvalid = declare(ProblemKind{
		Code: "object-invalid", Reason: Invalid,
		Meaning: "an object fails validation",
		Fix:     "correct the field that the message gives",
	})
	ObjectDuplicated = declare(ProblemKind{
		Code: "object-duplicated", Reason: Duplicate,
		Meaning: "two objects have one name",
		Fix:     "remove or rename one of them",
	})
	NodeAddressShared = declare(ProblemKind{
		Code: "node-address-shared", Reason: Duplicate,
		Meaning: "two Nodes have one address",
		Fix:     "give each node its own address",
	})
	PodCIDRsOverlap = declare(ProblemKind{
		Code: "pod-cidrs-overlap", Reason: Duplicate,
		Meaning: "two Nodes' pod CIDRs overlap",
		Fix:     "give each node its own subnet",
	})
	TemplateNotChecked = declare(ProblemKind{
		Code: "template-not-checked", Reason: Unreadable,
		Meaning: "sallyport check has skipped a template",
		Fix:     "render the template, and check the result",
	})
	FileUnreadable = declare(ProblemKind{
		Code: "file-unreadable", Reason: Unreadable,
		Meaning: "a manifest cannot be read or parsed",
		Fix:     "correct or delete the file",
	})
	DirectoryUnreadable = declare(ProblemKind{
		Code: "directory-unreadable", Reason: Unreadable, Fault: StaleView,
		Meaning: "a directory of manifests cannot be read",
		Fix:     "restore the directory, or correct --source",
	})
	SourceEmpty = declare(ProblemKind{
		Code: "source-empty", Reason: Unreadable, Fault: StaleView,
		Meaning: "the source has no objects at all",
		Fix:     "restore the objects, or correct --source",
	})
	APIServerEmpty = declare(ProblemKind{
		Code: "api-server-empty", Reason: Unreadable,
		Meaning: "the API server lists no nodes",
		Fix:     "check that it is the right cluster, and whether etcd is being restored",
	})
	APIServerFails = declare(ProblemKind{
		Code: "api-server-fails", Reason: Unreadable, Fault: Credentials | StaleView,
		Meaning: "the API server cannot be reached, or refuses a watch",
		Fix:     "check the API server, the credentials and the RBAC permissions",
	})
	TokenExpires = declare(ProblemKind{
		Code: "token-expires", Reason: Misconfigured,
		Meaning: "a gateway's token is in the last tenth of its life",
		Fix:     "replace the token",
	})
	TokenExpired = declare(ProblemKind{
		Code: "token-expired", Reason: Unreadable, Fault: Credentials,
		Meaning: "a gateway's token has expired",
		Fix:     "replace the token",
	})
	GatewayNodesIgnored = declare(ProblemKind{
		Code: "gateway-nodes-ignored", Reason: Misconfigured,
		Meaning: "an agent cannot use --gateway-nodes, and watches all Nodes",
		Fix:     "correct the flag, and restart the agent",
	})
	NoGatewayPods = declare(ProblemKind{
		Code: "no-gateway-pods", Reason: Misconfigured,
		Meaning: "the selector in --join matches no scheduled pod",
		Fix:     "correct the selector, or check the gateway pods",
	})
	NodeNotPatched = declare(ProblemKind{
		Code: "node-not-patched", Reason: Misconfigured,
		Meaning: "an agent cannot patch its Node",
		Fix:     "check the agent's RBAC permissions",
	})
	StateNotSaved = declare(ProblemKind{
		Code: "state-not-saved", Reason: Misconfigured,
		Meaning: "a file in --state-dir cannot be written",
		Fix:     "free some space, or make the directory writable",
	})
)
