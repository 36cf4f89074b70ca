package view

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
)

func TestOutsideGatewaysComeFromTheFlagAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, f, file := run(t, &saved, func(v *View) { v.AddOutside(cluster.Outside{{Name: "gw1"}, {Name: "n1"}}) })
		check := func(view string) {
			time.Sleep(maxSaveDelay)
			if s, _ := v.Snapshot(); len(s.Nodes) != 2 || len(s.Problems) != 1 {
				t.Errorf("the %s view has the nodes %v and the problems %v, want n1, gw1 and a clash", view, s.Nodes, s.Problems)
			}
		}
		check("restored")
		f <- sound
		check("live")
		if s, err := savedview.Restore(file); err != nil || len(s.Routes) != 0 || len(s.Nodes) != 1 {
			t.Errorf("a removed gateway would stay trusted: the file has %+v, %v", s, err)
		}
	})
}
