package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/election"
)

// A Day is the plan of a healthy run: a site without any fault, its oddities, and the operator's routine work.
type Day struct {
	Site     Site
	Timing   string
	Oddities []*Oddity
	Chores   []*Chore
}

// firstGroupedDay is the first seed that may draw groups. The earlier ones also run with outside gateways and old releases.
const firstGroupedDay = 20

// DayOf draws a day. Names replace the oddities that the seed draws, and "all" names all that fit the site.
func DayOf(seed uint64, names ...string) (Day, error) {
	r := rand.New(rand.NewPCG(seed, 4))
	d := Day{Site: SiteOf(seed), Timing: "cloud"}
	d.Site.Retimed = false
	if seed >= firstGroupedDay && d.Site.usesARP() {
		d.Site.Groups, d.Site.EvenPair, d.Site.Prefers = r.IntN(3) > 0, r.IntN(2) == 0, r.IntN(3) > 0
		d.Site.Prefers = d.Site.Prefers && d.Site.Groups
	}
	d.Site.OnLink = r.IntN(2) == 0 && d.Site.Blocks && d.Site.usesARP()
	d.Site.FairShares = r.IntN(3) > 0
	if r.IntN(2) == 0 && !d.Site.isCloud() && !d.Site.Groups { // five gateways on two CPUs wait for longer than auto's first lease
		d.Timing = election.Auto
	}
	mayRollOut := r.IntN(3) > 0
	for _, i := range r.Perm(len(Chores)) {
		if c := Chores[i]; (c.on == nil || c.on(d.Site)) && (mayRollOut || !c.rollout) {
			mayRollOut = mayRollOut && !c.rollout
			d.Chores = append(d.Chores, c)
		}
	}
	var fitting []string
	for _, o := range Oddities {
		chosen := r.IntN(2) == 0
		if len(names) > 0 {
			chosen = slices.Contains(names, o.Name) || slices.Contains(names, "all")
		}
		if o.on != nil && !o.on(d.Site) {
			continue
		}
		fitting = append(fitting, o.Name)
		if chosen {
			d.Oddities = append(d.Oddities, o)
		}
	}
	for _, name := range names {
		if name != "all" && name != "none" && !slices.Contains(fitting, name) {
			return d, fmt.Errorf("the site of seed %d cannot have the oddity %q: give all, none, or some of %s", seed, name, strings.Join(fitting, ","))
		}
	}
	return d, nil
}

func (d Day) String() string {
	var oddities, chores []string
	for _, o := range d.Oddities {
		oddities = append(oddities, o.Name)
	}
	for _, c := range d.Chores {
		chores = append(chores, c.Name)
	}
	return fmt.Sprintf("%s; timing %s; oddities: %s; work: %s", d.Site, d.Timing, strings.Join(oddities, ","), strings.Join(chores, ", "))
}
