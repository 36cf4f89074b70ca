package doctor

import "testing"

func TestLostPingsAreAnErrorOnlyIfNothingElseIsAnswered(t *testing.T) {
	if found := (Path{TCPConnected: true}).silences(); len(found) > 0 {
		t.Errorf("a holder that answers over TCP causes %v", found)
	}
	for path, want := range map[Path]Severity{{}: Error, {Answered: true}: Warning} {
		if found := path.silences(); len(found) != 1 || found[0].Severity() != want {
			t.Errorf("%+v causes %v, want the severity %v", path, found, want)
		}
	}
}
