package vip

import "time"

// CloudTimes are the intervals at which a gateway runs the mover for a cloud VIP (see Delivery). The mover is the helper
// program that calls the cloud's API: a check asks where the cloud delivers the VIP, and a move reassigns the VIP to this host.
type CloudTimes struct {
	// These are pauses between two checks. A holder begins with FirstPause, and doubles the pause after each check. On a new
	// holder, the pause grows up to MaxPauseUnsettled. Once the VIP has settled (see Settle), it grows up to MaxPauseSettled
	// multiplied by the number of VIPs. StandbyPause is the pause on the other gateways.
	FirstPause, MaxPauseUnsettled, MaxPauseSettled, StandbyPause time.Duration
	// Settle is how long the cloud must deliver a VIP to its holder before the VIP counts as settled. It outlasts a former
	// holder's last API call, which could still move the VIP away. It also outlasts the time by which a cloud's packets lag
	// behind its API.
	Settle time.Duration
	// GiveUpAfter is how long a holder waits for the cloud before it hands over, and a stopping gateway before it exits.
	GiveUpAfter time.Duration
	// ReportFor is how long a failed move or a contested address is reported. An address is contested if the holder has had to
	// move it back several times.
	ReportFor time.Duration
	// CallInterval is the least average time between two runs of the mover on one gateway, for all VIPs together. With 15 s,
	// three gateways and four requests in a run, that makes 2,880 requests an hour. The lowest limit of a cloud is Hetzner's,
	// 3,600.
	CallInterval time.Duration
}

// DefaultCloudTimes suit clouds that move an address within seconds.
var DefaultCloudTimes = CloudTimes{
	FirstPause: time.Second, MaxPauseUnsettled: 4 * time.Second, MaxPauseSettled: 30 * time.Second, StandbyPause: 5 * time.Minute,
	Settle: 10 * time.Second, GiveUpAfter: 30 * time.Second, ReportFor: 10 * time.Minute, CallInterval: 15 * time.Second,
}

// LabCloudTimes are for this project's tests, whose cloud is faster and has no rate limit.
var LabCloudTimes = CloudTimes{
	FirstPause: 200 * time.Millisecond, MaxPauseUnsettled: 800 * time.Millisecond,
	MaxPauseSettled: 6 * time.Second, StandbyPause: 10 * time.Second,
	Settle: 2 * time.Second, GiveUpAfter: 10 * time.Second, ReportFor: 2 * time.Minute, CallInterval: 200 * time.Millisecond,
}

// A gateway may make totalBurst calls of the mover beyond its average rate. For three gateways, that still fits into Hetzner's
// limit. Each VIP gets an equal part, but at least minBurst and at most maxBurst. minBurst is enough for a few failovers.
const totalBurst, minBurst, maxBurst = 280, 20, 40

// budget limits the rate of one VIP's calls, like a token bucket that is measured in time. Each call runs up a debt of cost,
// which the passing time pays off. A call is allowed while the debt is at most burst.
type budget struct {
	cost      time.Duration // of one call
	burst     time.Duration // the largest debt at which a call is allowed
	paidOffAt time.Duration // when the debt will be zero
}

// newBudget returns one VIP's budget. cost is the gateway's CallInterval, which all VIPs share. With 15 s and 3 VIPs, each call
// costs 45 s. The first call of a burst runs without any debt, hence the -1.
func newBudget(now, cost time.Duration, vipCount int) budget {
	cost *= time.Duration(vipCount)
	return budget{cost: cost, burst: cost * time.Duration(min(max(totalBurst/vipCount, minBurst), maxBurst)-1), paidOffAt: now}
}

// earliestCall returns the earliest time of the next call. Checks leave a quarter of the burst to the moves of a failover.
func (b budget) earliestCall(verb Verb) time.Duration {
	if verb == Move {
		return b.paidOffAt - b.burst
	}
	return b.paidOffAt - b.burst/4*3
}

func (b *budget) spend(now time.Duration) { b.paidOffAt = max(b.paidOffAt, now) + b.cost }
