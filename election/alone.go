package election

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// This file implements `sallyport alone`, by which an operator lets one gateway hold the VIPs without a quorum while the others
// are down.

// discoveryTime is how long a member of the election (a gateway) may need after its start to find the others.
const discoveryTime = 3 * time.Second

// MayRunAlone returns why RunAlone would refuse, or nil.
func (m *Machine) MayRunAlone() error {
	if m.isQuorum(m.isLive) {
		return fmt.Errorf("it has reached a quorum within the last %v (%s)", m.memberTimeout(), strings.Join(m.voters(), ", "))
	}
	for _, c := range m.vipStates {
		// Refuse if any other gateway is known to hold the VIP. That includes a foreign holder, which is configured with a
		// different set of voters.
		if c.stage != holding && (c.holder.id != "" || m.now < c.foreignHolderUntil()) {
			return fmt.Errorf("another gateway holds %s", c.vip)
		}
	}
	switch {
	case m.now-m.started < discoveryTime:
		return errors.New("it has only just started, and may yet find the others: try again in a few seconds")
	case m.whyAbstains != "": // this member must not vote, not even for itself
		return errors.New(m.whyAbstains)
	case !slices.ContainsFunc(m.vipStates, func(c *vipState) bool { return c.whyIneligible() == "" }):
		return errors.New("it is not eligible for any VIP: sallyport status shows why")
	}
	return nil
}

// RunAlone makes this member's own vote enough for each VIP, until a quorum votes for it or another member holds that VIP.
// Danger: the caller vouches that the missing members are not running, and that they can reach this one when they start.
// Otherwise a VIP can get two holders.
func (m *Machine) RunAlone() error {
	if err := m.MayRunAlone(); err != nil {
		return err
	}
	for _, c := range m.vipStates {
		c.alone = true
	}
	return nil
}

// Alone reports whether RunAlone is in effect for any VIP.
func (m *Machine) Alone() bool {
	return slices.ContainsFunc(m.vipStates, func(c *vipState) bool { return c.alone })
}

// endAloneIfJoined ends the effect of RunAlone on this VIP once other members are back:
//
//   - If this member holds the VIP, that is when a quorum has granted it a lease (promisedUntil).
//   - Otherwise it is when another member holds the VIP, or when a quorum of members is alive.
func (c *vipState) endAloneIfJoined(now time.Duration) {
	if !c.alone {
		return
	}
	if c.stage == holding {
		c.alone = c.promisedUntil() <= now
	} else {
		c.alone = c.holder.id == "" && now >= c.foreignHolderUntil() && !c.m.isQuorum(c.m.isLive)
	}
}
