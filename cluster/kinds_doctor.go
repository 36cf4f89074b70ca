package cluster

// Problems that only the checks of `sallyport doctor` find. `sallyport status` runs the checks that need only a status.
var (
	ApplyFails = declare(ProblemKind{
		Code: "apply-fails", Fault: Rules, Severity: Error, Check: "applied", CausesOthers: true,
		Meaning: "the kernel rejects Sallyport's rules or routes",
		Fix:     "fix the cause in the error message; the apply is retried automatically",
	})
	NeverApplied = declare(ProblemKind{
		Code: "never-applied", Check: "applied",
		Meaning: "the first rules are still being applied",
		Fix:     "run doctor again; if this persists, read the log",
	})
	NoView = declare(ProblemKind{
		Code: "no-view", Severity: Error, Check: "view", CausesOthers: true,
		Meaning: "an agent or gateway has no cluster state",
		Fix:     "check the API server or the --source directory: no rules are installed on this host until then",
	})
	SavedView = declare(ProblemKind{
		Code: "saved-view", Check: "view",
		Meaning: "an agent or gateway uses its saved cluster state",
		Fix:     "check the API server or the --source directory",
	})
	GatewaysMissing = declare(ProblemKind{
		Code: "gateways-missing", Check: "holder",
		Meaning: "some gateways of a VIP are not reachable",
		Fix:     "bring the others back before another is lost",
	})
	NoQuorum = declare(ProblemKind{
		Code: "no-quorum", Effect: Drop, Check: "holder", CausesOthers: true,
		Meaning: "too few gateways reach each other to elect a holder",
		Fix:     "check the gateways and the network between them",
	})
	NoAllowedGateway = declare(ProblemKind{
		Code: "no-allowed-gateway", Effect: Drop, Check: "holder",
		Meaning: "no gateway runs on a node that may hold a VIP",
		Fix:     "start or repair the gateways on those nodes, or let another gateway's node match its node=",
	})
	VIPUnheld = declare(ProblemKind{
		Code: "vip-unheld", Effect: Drop, Check: "holder",
		Meaning: "no gateway that answers holds a VIP",
		Fix:     "see the gateways' logs",
	})
	TwoHolders = declare(ProblemKind{
		Code: "two-holders", Effect: Drop, Check: "holder",
		Meaning: "two gateways say that they hold a VIP",
		Fix:     "run the command again, because a handover takes a moment; if this persists, report a bug",
	})
	GatewayIneligible = declare(ProblemKind{
		Code: "gateway-ineligible", Check: "holder",
		Meaning: "a standby could not take a VIP over",
		Fix:     "fix this before the holder fails",
	})
	HolderImpaired = declare(ProblemKind{
		Code: "holder-impaired", Effect: Drop, Check: "impaired",
		Meaning: "a VIP's holder has a fault that harms its traffic",
		Fix:     "fix this node's other findings: the VIP moves by itself only to a gateway that is healthier and has its connections",
	})
	VersionsDiffer = declare(ProblemKind{
		Code: "versions-differ", Check: "version",
		Meaning: "agents and gateways run different versions",
		Fix:     "finish the upgrade",
	})
	ClockDiffers = declare(ProblemKind{
		Code: "clock-differs", Check: "clock",
		Meaning: "a host's clock is off",
		Fix:     "check the host's time synchronization (NTP): until then, timestamps of different nodes cannot be compared",
	})
	PriorityRefused = declare(ProblemKind{
		Code: "priority-refused", Check: "priority",
		Meaning: "a gateway lacks its scheduling priority",
		Fix: "give the gateway SYS_NICE and, for --priority realtime, a cgroup with a real-time budget: " +
			"otherwise a busy host can cause needless failovers",
	})
	CPULimited = declare(ProblemKind{
		Code: "cpu-limited", Check: "priority",
		Meaning: "a gateway has a CPU limit",
		Fix: "remove the CPU limit, because a throttled gateway loses its lease; " +
			"in Kubernetes, also check the namespace for a LimitRange that sets a default limit",
	})
	StandbyNotInSync = declare(ProblemKind{
		Code: "standby-not-in-sync", Check: "replication",
		Meaning: "a standby has not caught up with a VIP's connections",
		Fix:     "wait for the snapshot; if this persists, read the standby's log",
	})
	StandbyLags = declare(ProblemKind{
		Code: "standby-lags", Check: "replication",
		Meaning: "a standby lags behind the holder",
		Fix:     "check the load on the standby's host, and the network path to it",
	})
	NoStandby = declare(ProblemKind{
		Code: "no-standby", Check: "replication",
		Meaning: "no standby has a VIP's connections",
		Fix:     "check the other gateways: if this one fails now, the connections are lost",
	})
	PathNotProbed = declare(ProblemKind{
		Code: "path-not-probed", Check: "mtu",
		Meaning: "an agent cannot probe the path to a VIP",
		Fix:     "see the agent's log",
	})
	VIPIsServiceAddress = declare(ProblemKind{
		Code: "vip-is-service-address", Effect: Drop, Check: "kube-proxy",
		Meaning: "kube-proxy has a VIP as the address of a Service",
		Fix:     "remove it from the Service's externalIPs or loadBalancerIP, or choose another VIP",
	})
	KernelLacksFeatures = declare(ProblemKind{
		Code: "kernel-lacks-features", Severity: Error, Check: "kernel",
		Meaning: "the kernel lacks nftables features",
		Fix:     "load or build the missing nf_tables modules, or upgrade to Linux 5.9 or later",
	})
	ConntrackNearlyFull = declare(ProblemKind{
		Code: "conntrack-nearly-full", Check: "conntrack",
		Meaning: "the conntrack table is 80% full",
		Fix:     "raise net.netfilter.nf_conntrack_max: a full conntrack table drops all new connections on the host",
	})
	AccountingOff = declare(ProblemKind{
		Code: "accounting-off", Check: "accounting",
		Meaning: "nf_conntrack_acct is 0, so audit records have no counts",
		Fix:     "set it to 1 on this node, in /etc/sysctl.d or with a privileged DaemonSet; this affects new connections only",
	})
	NeighbourTableSmall = declare(ProblemKind{
		Code: "neighbour-table-small", Check: "neighbours",
		Meaning: "a gateway's neighbour table is too small for its link",
	})
	GROMergesUDP = declare(ProblemKind{
		Code: "gro-merges-udp", Check: "offload",
		Meaning: "GRO merges forwarded UDP on a gateway's interface",
	})
	PodSendsTunnels = declare(ProblemKind{
		Code: "pod-sends-tunnels", Severity: Info, Check: "offload",
		Meaning: "a pod on a gateway's node sends VXLAN or Geneve through a VIP",
		Fix:     "run ethtool -K eth0 tx off in the pod, or move the pod to a node without a gateway",
	})
	BridgeRefragments = declare(ProblemKind{
		Code: "bridge-refragments", Severity: Info, Check: "fragments",
		Meaning: "a node with br_netfilter has fragmented IPv6 datagrams for the tunnel",
		Fix:     "keep the pods' datagrams within the path MTU, or set it to 0 if neither kube-proxy nor the CNI needs it",
	})
	TunnelNotEncrypted = declare(ProblemKind{
		Code: "tunnel-not-encrypted", Severity: Info, Check: "encryption",
		Meaning: "the CNI's WireGuard does not encrypt the tunnel",
		Fix:     "rely on TLS between pod and partner, or follow docs/reference/security.md#wireguard",
	})
	ClusterTooLarge = declare(ProblemKind{
		Code: "cluster-too-large", Check: "size",
		Meaning: "the cluster exceeds the supported size",
		Fix:     "check the gateways' memory, and that sallyport_apply_seconds stays below 0.4",
	})
	AgentsWatchAllNodes = declare(ProblemKind{
		Code: "agents-watch-all-nodes", Check: "api-load",
		Meaning: "each agent of a large cluster watches all Nodes",
		Fix:     "give the agents --gateway-nodes (Helm: agent.watchAllNodes=false)",
	})
	PreflightKernel = declare(ProblemKind{
		Code: "preflight-kernel", Severity: Error, Check: "preflight",
		Meaning: "the kernel lacks a driver or a build option",
	})
	PreflightPort = declare(ProblemKind{
		Code: "preflight-port", Severity: Error, Check: "preflight",
		Meaning: "a port is in use, or given twice",
	})
	PreflightForwarding = declare(ProblemKind{
		Code: "preflight-forwarding", Severity: Error, Check: "preflight",
		Meaning: "IP forwarding is off",
		Fix:     "set it to 1, in /etc/sysctl.d",
	})
	PreflightInterface = declare(ProblemKind{
		Code: "preflight-interface", Severity: Error, Check: "preflight",
		Meaning: "a VIP's interface or uplink is missing, down or has too small an MTU",
	})
	PreflightVIPInUse = declare(ProblemKind{
		Code: "preflight-vip-in-use", Severity: Error, Check: "preflight",
		Meaning: "a router or another host has a VIP",
		Fix:     "choose an unused address on the gateways' layer 2 network, outside the DHCP range",
	})
)
