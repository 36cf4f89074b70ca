package main

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/sallyport/sallyport/host/status"
)

func TestAGatewayThatDoesNotAnswerIsAResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		statuses := make([]status.Status, 3)
		took := askAll([]int{1, 2, 3}, func(i, node int) error {
			if node == 2 {
				return errors.New("no answer")
			}
			statuses[i].VIPs = []status.VIP{{WhyIneligible: "overloaded"}}
			return nil
		})
		if got := waitText(took); got != "over 30 s" {
			t.Errorf("the wait is recorded as %q, want over 30 s", got)
		}
		if err := misjudgesOverload(statuses); err != nil {
			t.Errorf("with a silent gateway: %v", err)
		}
		statuses[1] = statuses[0]
		if misjudgesOverload(statuses) == nil {
			t.Error("three barred gateways are no error")
		}
	})
}
