package cluster

// Problems of pods, namespaces and Services. Their owners must fix them, and the installation is sound, so they are warnings.
var (
	AnnotationUnknownRoute = declare(ProblemKind{
		Code: "annotation-unknown-route", Reason: UnknownRoute, Effect: Drop, Severity: Warning,
		Meaning: "an annotation lists a route that does not exist",
	})
	NamespaceUnknown = declare(ProblemKind{
		Code: "namespace-unknown", Reason: UnknownNamespace, Effect: Drop, Severity: Warning,
		Meaning: "the Namespace of an annotated object is unknown",
	})
	NamespaceNotAllowed = declare(ProblemKind{
		Code: "namespace-not-allowed", Reason: NotAllowed, Effect: Drop, Severity: Warning,
		Meaning: "an annotation lists a route that does not allow the namespace",
	})
	AnnotationMisspelt = declare(ProblemKind{
		Code: "annotation-misspelt", Reason: UnknownAnnotation, Effect: Drop, Severity: Warning,
		Meaning: "an annotation's key only resembles Sallyport's",
	})
	AnnotationAsLabel = declare(ProblemKind{
		Code: "annotation-as-label", Reason: UnknownAnnotation, Effect: Drop, Severity: Warning,
		Meaning: "Sallyport's annotation is written as a label",
	})
	PodHasHostAddress = declare(ProblemKind{
		Code: "pod-has-host-address", Reason: HostNetwork, Effect: Bypass, Severity: Warning,
		Meaning: "a selected pod has a node's address or a VIP",
	})
	PodAddressShared = declare(ProblemKind{
		Code: "pod-address-shared", Reason: Duplicate, Effect: Drop, Severity: Warning,
		Meaning: "two pods have one address",
	})
	PodNodeUnknown = declare(ProblemKind{
		Code: "pod-node-unknown", Reason: UnknownNode, Effect: Drop, Severity: Warning,
		Meaning: "a selected pod's Node is unknown, or has no address of the pod's family",
	})
	SubnetOutsidePodCIDR = declare(ProblemKind{
		Code: "subnet-outside-pod-cidr", Reason: Misconfigured, Effect: Bypass, Severity: Warning,
		Meaning: "a Pod's subnet is in no pod CIDR of its Node",
	})
	SubnetAbsent = declare(ProblemKind{
		Code: "subnet-absent", Reason: Misconfigured, Effect: Bypass, Severity: Warning,
		Meaning: "no interface of the host is in a Pod's subnet",
	})
	PodNotSelected = declare(ProblemKind{
		Code: "pod-not-selected", Reason: NotSelected,
		Meaning: "a pod has called a destination of a route that does not select it",
	})
	ConnectionBypassedVIP = declare(ProblemKind{
		Code: "connection-bypassed-vip", Reason: WrongSource, Effect: Bypass, Severity: Warning,
		Meaning: "a selected pod's connection has bypassed the VIP",
	})
	PodOverLimit = declare(ProblemKind{
		Code: "pod-over-limit", Reason: OverLimit, Effect: Drop, Severity: Warning,
		Meaning: "a pod has reached its route's connectionsPerPod",
	})
	NamespaceOverShare = declare(ProblemKind{
		Code: "namespace-over-share", Reason: OverShare, Effect: Drop, Severity: Warning,
		Meaning: "a namespace holds its whole fair share",
	})
	NamespacePaced = declare(ProblemKind{
		Code: "namespace-paced", Reason: OverShare,
		Meaning: "a namespace nears its fair share, and its new connections are paced",
	})
	ServiceWithoutRoute = declare(ProblemKind{
		Code: "service-without-route", Reason: NotAllowed,
		Meaning: "a Service has no route with callbacks",
	})
	CallbackNotAllowed = declare(ProblemKind{
		Code: "callback-not-allowed", Reason: NotAllowed,
		Meaning: "a route's callbacks do not allow a Service's port or callers",
	})
	TooManyCallers = declare(ProblemKind{
		Code: "too-many-callers", Reason: NotAllowed,
		Meaning: "a Service's lists of callers are too long",
	})
	LoadBalancerIPIgnored = declare(ProblemKind{
		Code: "load-balancer-ip-ignored", Reason: Misconfigured,
		Meaning: "a Service's loadBalancerIP is not a VIP of its routes",
	})
	CallbackPortTaken = declare(ProblemKind{
		Code: "callback-port-taken", Reason: PortTaken,
		Meaning: "an older Service, or Sallyport, uses a port of the VIP",
	})
	ServiceNotReady = declare(ProblemKind{
		Code: "service-not-ready", Reason: NoReadyPod,
		Meaning: "a callback's Service has no ready pod",
	})
	ServiceHasNodePorts = declare(ProblemKind{
		Code: "service-has-node-ports", Reason: NodePorts,
		Meaning: "a Service's node ports bypass the list of callers",
	})
	ServiceTooLarge = declare(ProblemKind{
		Code: "service-too-large", Reason: Misconfigured,
		Meaning: "a Service has more endpoints or EndpointSlices than are used",
	})
	EndpointSliceIgnored = declare(ProblemKind{
		Code: "endpoint-slice-ignored", Reason: Misconfigured,
		Meaning: "a part of an EndpointSlice cannot be used",
	})
	CallbacksUnreached = declare(ProblemKind{
		Code: "callbacks-unreached", Reason: Unreached, Effect: Drop, Severity: Warning,
		Meaning: "a node accepts no tunnel packets from the VIP",
	})
)
