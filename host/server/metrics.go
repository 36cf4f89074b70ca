package server

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/escape"
)

// Metrics are the metrics that accumulate over time, and so cannot be derived from a Status.
type Metrics struct {
	apply       prometheus.Histogram
	applyErrors prometheus.Counter
	replicated  *prometheus.HistogramVec // a vector without labels, which exports nothing until ReplicationObserver is called
	margin      *prometheus.HistogramVec
}

// NewMetrics returns empty metrics.
func NewMetrics() *Metrics {
	return &Metrics{
		apply: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "sallyport_apply_seconds",
			Help:    "Time to apply a change of the cluster state to the kernel.",
			Buckets: []float64{.002, .005, .01, .02, .05, .1, .2, .5, 1, 2, 5},
		}),
		applyErrors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "sallyport_apply_errors_total",
			Help: "Failed attempts to apply the cluster state to the kernel. Each is retried.",
		}),
		replicated: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "sallyport_replication_seconds",
			Help:    "Delay from a conntrack change on the holder until a standby's kernel has it, for the oldest change in each batch.",
			Buckets: []float64{.002, .004, .006, .008, .01, .015, .02, .03, .05, .1, .2, .5, 1, 2, 5},
		}, nil),
		margin: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "sallyport_vip_lease_margin_ratio",
			Help:    "Fraction of the holder's lease that remained at renewal. 0 if the lease had expired.",
			Buckets: []float64{0, .05, .1, .2, .3, .4, .5, .6, .7, .8},
		}, []string{"vip"}),
	}
}

// InitLeaseMargin creates the VIP's lease margin series, so that it reads zero rather than missing before the first renewal.
func (m *Metrics) InitLeaseMargin(vip string) { m.margin.WithLabelValues(vip) }

// Renewed records what fraction of a lease was left at its renewal. whole is the lease's full length. A negative left means
// that the lease had run out.
func (m *Metrics) Renewed(vip string, left, whole time.Duration) {
	m.margin.WithLabelValues(vip).Observe(max(0, left.Seconds()) / whole.Seconds())
}

// Applied records the duration and result of one attempt to write the rules to the kernel.
func (m *Metrics) Applied(took time.Duration, err error) {
	m.apply.Observe(took.Seconds())
	if err != nil {
		m.applyErrors.Inc()
	}
}

// ReplicationObserver creates the replication series, so that it reads zero rather than missing before the first batch. It
// returns a function that records the lag of a batch.
func (m *Metrics) ReplicationObserver() func(lag time.Duration) {
	h := m.replicated.WithLabelValues()
	return func(lag time.Duration) { h.Observe(lag.Seconds()) }
}

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(ch chan<- *prometheus.Desc) {
	m.apply.Describe(ch)
	m.applyErrors.Describe(ch)
	m.replicated.Describe(ch)
	m.margin.Describe(ch)
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	m.apply.Collect(ch)
	m.applyErrors.Collect(ch)
	m.replicated.Collect(ch)
	m.margin.Collect(ch)
}

// descs has all metrics that follow from a Status.
var descs []*prometheus.Desc

// desc declares such a metric, with the prefix sallyport_.
func desc(name, help string, labels ...string) *prometheus.Desc {
	d := prometheus.NewDesc("sallyport_"+name, help, labels, nil)
	descs = append(descs, d)
	return d
}

var (
	descInfo = desc("build_info", "Build information in the labels. Always 1.",
		"program", "version", "node", "netfilter", "priority")
	descPriority = desc("priority_raised", "1 if the gateway runs at its configured scheduling priority, 0 if the kernel refused it.")
	descLive     = desc("view_live", "1 if the cluster state comes from the source, 0 while the state saved by an earlier run is used.")
	descAge      = desc("view_age_seconds", "Time since the source last delivered a complete cluster state. Close to 0 while the source is healthy.")
	descWithout  = desc("vip_without_holder_seconds_total", "Total time during which this gateway knew of no holder for the VIP.", "vip")
	descFailover = desc("vip_last_failover_seconds", "Duration of the last failover that this gateway saw, from the old holder's last heartbeat to the new holder's first, by reason.",
		"vip", "reason")
	descFailoverAt     = desc("vip_last_failover_timestamp_seconds", "Unix time of the last failover that this gateway saw.", "vip")
	descDuplicates     = desc("vip_duplicate_owners_total", "Times that another host claimed the VIP while this gateway held it.", "vip")
	descPods           = desc("selected_pods", "Selected pods with an address.")
	descHolder         = desc("vip_holder", "1 for the VIP's holder, as known to this gateway.", "vip", "holder")
	descSpare          = desc("vip_spare", "1 if no route and no connection uses the VIP.", "vip")
	descHeld           = desc("vip_held", "1 while this gateway holds the VIP.", "vip")
	descEligible       = desc("vip_eligible", "1 while this gateway holds the VIP, or is eligible to.", "vip")
	descTerm           = desc("vip_term", "Election term of the VIP.", "vip")
	descTransitions    = desc("vip_transitions_total", "Changes of the VIP's holder that this gateway saw.", "vip", "reason")
	descLease          = desc("vip_lease_left_seconds", "Time remaining on this gateway's lease for the VIP.", "vip")
	descLeaseLength    = desc("lease_seconds", "Lease that this gateway grants to holders now, by the reason for its length.", "reason")
	descRTT            = desc("heartbeat_round_trip_seconds", "Time from sending a heartbeat until a quorum has acknowledged it.", "vip")
	descReplicas       = desc("vip_replicas", "Configured number of gateways (--replicas).", "vip")
	descVoters         = desc("vip_voters", "Voters that this gateway received a message from within the last lease, including itself.", "vip")
	descPackets        = desc("route_packets_total", "Packets of the route on this gateway, in both directions.", "route", "vip")
	descBytes          = desc("route_bytes_total", "Bytes of the route on this gateway, in both directions.", "route", "vip")
	descDropped        = desc("dropped_packets_total", "Packets dropped on this host, by reason.", "reason")
	descExclusiveDrops = desc("exclusive_dropped_packets_total",
		"Packets dropped on this node by an exclusive route, by the sending pod's namespace. Limited to the namespaces with the most pods on the node.", "namespace")
	descAgentless = desc("nodes_without_agent",
		"Ready, uncordoned nodes that have been waiting for their agent for five minutes, or have lost it for as long.", "state")
	descProblems = desc("problems", "Current problems, by reason and code. GET /status lists them.", "reason", "code")
)

// longestLabel limits a label value, in bytes, and is longer than any Kubernetes name. Values are also escaped, because
// invalid UTF-8 would make MustNewConstMetric panic.
const longestLabel = 1024

// statusCollector turns a Status into metrics at each scrape.
type statusCollector struct{ program Program }

func (c statusCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range descs {
		ch <- d
	}
}

func (c statusCollector) Collect(ch chan<- prometheus.Metric) {
	s := c.program.Status(context.Background())
	emit := func(d *prometheus.Desc, kind prometheus.ValueType, v float64, labels []string) {
		for i, l := range labels {
			labels[i] = escape.Brief(l, longestLabel)
		}
		ch <- prometheus.MustNewConstMetric(d, kind, v, labels...)
	}
	gauge := func(d *prometheus.Desc, v float64, labels ...string) { emit(d, prometheus.GaugeValue, v, labels) }
	counter := func(d *prometheus.Desc, v uint64, labels ...string) {
		emit(d, prometheus.CounterValue, float64(v), labels)
	}
	gauge(descInfo, 1, s.Program, s.Version, s.Node, s.Netfilter, s.Priority)
	if s.Priority != "" {
		gauge(descPriority, boolValue(!s.PriorityRefused))
	}
	gauge(descLive, boolValue(s.Live))
	if s.ViewAgeSeconds != nil {
		gauge(descAge, *s.ViewAgeSeconds)
	}
	gauge(descPods, float64(len(status.Distinct(s.Pods))))
	if s.Program == "gateway" {
		gauge(descLeaseLength, s.Lease.Seconds, s.Lease.Reason)
		for _, v := range s.VIPs {
			vip := v.Addr.String()
			if v.Holder != "" {
				gauge(descHolder, 1, vip, v.Holder)
			}
			gauge(descHeld, boolValue(v.Held), vip)
			gauge(descSpare, boolValue(v.Free && v.Connections == 0), vip) // Free: no route uses the VIP
			gauge(descEligible, boolValue(v.WhyIneligible == ""), vip)
			gauge(descTerm, float64(v.Term), vip)
			gauge(descLease, v.LeaseSeconds, vip)
			gauge(descRTT, v.HeartbeatSeconds, vip)
			gauge(descReplicas, float64(v.Replicas), vip)
			gauge(descVoters, float64(len(v.Voters)), vip)
			collectPorts(v, gauge)
			collectRelay(v, gauge, counter)
			ch <- prometheus.MustNewConstMetric(descWithout, prometheus.CounterValue, v.WithoutHolderSeconds, vip)
			counter(descDuplicates, v.DuplicateOwners, vip)
			if f := v.Failover; f != nil {
				gauge(descFailover, f.Seconds, vip, f.Reason)
				gauge(descFailoverAt, float64(f.At.UnixMilli())/1000, vip)
			}
			// Export zeros, because a counter that first appears at 1 shows no increase.
			for _, reason := range election.Reasons() {
				if v.Transitions[reason] == 0 {
					counter(descTransitions, 0, vip, reason)
				}
			}
			for reason, n := range v.Transitions {
				counter(descTransitions, n, vip, reason)
			}
		}
		for state, n := range s.NodesWithoutAgent {
			gauge(descAgentless, float64(n), state)
		}
		collectReplication(s.VIPs, gauge, counter)
		collectCloud(s.VIPs, gauge, counter)
		collectAudit(s.Audit, counter)
		collectUsage(&s, gauge)
		collectRouteHealth(&s, gauge, counter)
		collectNames(s.VIPs, s.Names, gauge)
		for _, r := range s.Routes {
			counter(descPackets, r.Traffic.Packets, r.Name, r.VIP.String())
			counter(descBytes, r.Traffic.Bytes, r.Name, r.VIP.String())
		}
	}
	if s.Program == "agent" {
		collectRetries(&s, gauge, counter)
		collectWrongSources(&s, gauge, counter)
	}
	collectFastPath(s.FastPath, gauge, counter)
	for reason, n := range s.Dropped {
		counter(descDropped, n.Packets, reason)
	}
	for namespace, n := range s.ExclusiveDrops {
		counter(descExclusiveDrops, n.Packets, namespace)
	}
	problems := map[[2]string]int{}
	for _, p := range s.Problems {
		problems[[2]string{string(p.Reason), string(p.Code)}]++
	}
	for labels, n := range problems {
		gauge(descProblems, float64(n), labels[:]...)
	}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
