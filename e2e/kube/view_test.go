package kube_test

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/source/kube"
)

// journal is a log kept in memory.
type journal struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (j *journal) Write(p []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(p)
}

func (j *journal) count(text string) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return strings.Count(j.text.String(), text)
}

func newLog(t testing.TB) (*slog.Logger, *journal) {
	j := &journal{}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log:\n%s", j.text.String())
		}
	})
	return slog.New(slog.NewTextHandler(j, nil)), j
}

// watchedView is what a source delivered.
type watchedView struct {
	*kube.Source
	log *journal

	mu    sync.Mutex
	all   []cluster.Snapshot
	stop  context.CancelFunc
	ended chan error
}

// watch runs a source until the test ends.
func watch(t testing.TB, kubeconfig, node string, prepare ...func(*kube.Source)) *watchedView {
	t.Helper()
	log, text := newLog(t)
	client, err := kube.Connect(kubeconfig, "sallyport-test", log)
	if err != nil {
		t.Fatal(err)
	}
	v := &watchedView{Source: kube.NewSource(client, node), log: text, ended: make(chan error, 1)}
	for _, do := range prepare {
		do(v.Source)
	}
	ctx, cancel := context.WithCancel(context.Background())
	v.stop = cancel
	go func() { v.ended <- v.Run(ctx, v.deliver) }()
	t.Cleanup(func() {
		cancel()
		if err := await.From(t, v.ended); err != nil {
			t.Error(err)
		}
	})
	return v
}

func (v *watchedView) deliver(s cluster.Snapshot) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.all = append(v.all, s)
}

// since are the views delivered after the first n.
func (v *watchedView) since(n int) []cluster.Snapshot {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.all[n:])
}

func (v *watchedView) delivered() int { return len(v.since(0)) }

func (v *watchedView) last() cluster.Snapshot {
	all := v.since(0)
	if len(all) == 0 {
		return cluster.Snapshot{}
	}
	return all[len(all)-1]
}

// problem finds what the source says of an object.
func (v *watchedView) problem(object string) (string, bool) {
	for _, p := range append(v.Problems(), v.last().Problems...) {
		if p.Object.String() == object {
			return p.Message, true
		}
	}
	return "", false
}

func names[T any](all []T, name func(T) string) string {
	out := make([]string, 0, len(all))
	for _, o := range all {
		out = append(out, name(o))
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func routes(s cluster.Snapshot) string {
	return names(s.Routes, func(r cluster.Route) string { return r.Name })
}
func pods(s cluster.Snapshot) string {
	return names(s.Pods, func(p cluster.Pod) string { return p.Name + "@" + p.Node })
}
func nodes(s cluster.Snapshot) string {
	return names(s.Nodes, func(n cluster.Node) string { return n.Name })
}
