package cluster

// Problems of a Helm release, which `kubectl sallyport` finds. They come first, because they cause others.
var (
	NoGatewayRuns = declare(ProblemKind{
		Code: "no-gateway-runs", Reason: Misconfigured, Effect: Drop, Check: "installation", CausesOthers: true,
		Meaning: "no gateway runs",
		Fix:     "correct what keeps the gateways from starting, and repeat the helm command",
	})
	NoGatewayAnswers = declare(ProblemKind{
		Code: "no-gateway-answers", Reason: Misconfigured, Check: "installation", CausesOthers: true,
		Meaning: "no gateway answers the command",
		Fix:     "see each gateway's error",
	})
	NoAgentRuns = declare(ProblemKind{
		Code: "no-agent-runs", Reason: Misconfigured, Effect: Bypass, Check: "installation", CausesOthers: true,
		Meaning: "there is no agent",
		Fix:     "check the Helm value agent.nodeSelector, and repeat the helm command",
	})
	PodsPrevented = declare(ProblemKind{
		Code: "pods-prevented", Reason: Misconfigured, Severity: Error, Check: "installation",
		CausesOthers: true, OwnCause: true,
		Meaning: "gateway or agent pods are scaled down or rejected",
	})
	PodsMissing = declare(ProblemKind{
		Code: "pods-missing", Reason: Misconfigured, Check: "installation", CausesOthers: true, OwnCause: true,
		Meaning: "gateway or agent pods do not exist yet",
	})
	VolumeMissing = declare(ProblemKind{
		Code: "volume-missing", Reason: Misconfigured, Check: "installation", CausesOthers: true,
		Meaning: "a pod waits for a volume",
		Fix:     "create it, or correct the value that names it, and repeat the helm command",
	})
	ReleasePending = declare(ProblemKind{
		Code: "release-pending", Reason: Misconfigured, Severity: Info, Check: "installation", CausesOthers: true,
		Meaning: "helm is running, or was killed",
	})
	UninstallUnfinished = declare(ProblemKind{
		Code: "uninstall-unfinished", Reason: Misconfigured, Check: "installation", CausesOthers: true,
		Meaning: "helm uninstall has not finished, or has left its pods",
	})
	RolloutStopped = declare(ProblemKind{
		Code: "rollout-stopped", Reason: Misconfigured, Check: "installation", CausesOthers: true,
		Meaning: "a new gateway pod does not become ready",
	})
	NodeWaitsForAgent = declare(ProblemKind{
		Code: "node-waits-for-agent", Reason: Misconfigured, Severity: Error, Check: "installation", CausesOthers: true,
		Meaning: "a node gets no new pods until its agent has rules",
	})
	NodeLostAgent = declare(ProblemKind{
		Code: "node-lost-agent", Reason: Misconfigured, Check: "installation", CausesOthers: true,
		Meaning: "a node has Sallyport's rules and CNI plugin, but no agent pod",
	})
	NodePolicySkipped = declare(ProblemKind{
		Code: "node-policy-skipped", Reason: Misconfigured, Check: "installation",
		Meaning: "the API server does not enforce the admission policy for new nodes",
		Fix:     "if that lasts a minute, repeat the helm command to restore the bindings, and then restart the API server",
	})
	KindUnread = declare(ProblemKind{
		Code: "kind-unread", Reason: Unreadable, Check: "installation", CausesOthers: true, OwnCause: true,
		Meaning: "the command cannot list one kind of object, so its report is incomplete",
		Fix:     "check the API server, and repeat the command",
	})
	PodUnhealthy = declare(ProblemKind{
		Code: "pod-unhealthy", Check: "installation", CausesOthers: true,
		Meaning: "a gateway or agent does not run, answer or apply its rules",
	})
)
