package prompt

import (
	"math"
	"testing"
	"time"
)

func TestPromptsStayWithinTheKernelsLimitOfAnswers(t *testing.T) {
	for limit, want := range map[int]time.Duration{math.MaxInt32: time.Millisecond, 1000: 20 * time.Millisecond, 0: time.Second} {
		if got := batchEvery(limit); got != want {
			t.Errorf("with tcp_challenge_ack_limit=%d, ten prompts leave every %v, want %v", limit, got, want)
		}
	}
}
