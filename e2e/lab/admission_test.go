package lab

import "testing"

func TestAPartnerWithoutItsSetsIsNoProofThatNothingLeaked(t *testing.T) {
	listing := []byte(`{"nftables": [{"set": {"table": "lab", "name": "wrong"}}]}`)
	if got, err := parseRefusals(listing, 1); err != nil || len(got) > 0 {
		t.Errorf("an empty set gives %v, %v", got, err)
	}
	if _, err := parseRefusals(listing, 2); err == nil {
		t.Error("a missing set is taken for an empty one")
	}
}
