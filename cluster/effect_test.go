package cluster

import "testing"

func TestAProblemOfSeveralProgramsIsListedOnceWithItsHeaviestEffect(t *testing.T) {
	found := SortProblems([]Problem{{Message: "m"}, {Message: "m", Effect: NoEffect}, {Message: "m", Effect: Drop}})
	if len(found) != 1 || found[0].Effect != Drop {
		t.Errorf("the problems are %+v", found)
	}
}
