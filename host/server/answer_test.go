package server

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestQuestionsAreAnsweredInTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		at, most := 0, 0
		ask := oneAtATime(func(http.ResponseWriter, *http.Request) {
			at++
			most = max(most, at)
			time.Sleep(time.Second)
			at--
		})
		began := time.Now()
		var all sync.WaitGroup
		for range 3 {
			all.Go(func() { ask(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/trace", nil)) })
		}
		all.Wait()
		if took := time.Since(began); most != 1 || took != 3*time.Second {
			t.Errorf("%d questions at a time, three took %v", most, took)
		}
	})
}
