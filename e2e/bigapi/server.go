// Package bigapi stands in for the API server of a large cluster, which a real one cannot be on a small machine. It serves
// streaming lists of generated objects, and accepts statuses and events. It cannot resume a watch.
package bigapi

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
)

// Server is an http.Handler.
type Server struct {
	// StatusWrites counts the patches of routes.
	StatusWrites atomic.Int64
	// Shared is the number of destinations of a further route, which selects the pods of all other routes.
	Shared int

	http        http.Server
	nodes       int
	generations []atomic.Int32 // by slot
	last        slot           // that Churn has visited
	watchers    sync.Map       // of *watcher
	statuses    sync.Map       // by the route's name
}

type watcher struct {
	plural string
	node   string          // "": all
	labels labels.Selector // of Nodes
	events chan []byte
	gone   <-chan struct{}
}

func (w *watcher) follows(node string) bool {
	return (w.node == "" || w.node == node) && (w.labels.Empty() || w.labels.Matches(labels.Set{corev1.LabelHostname: node}))
}

// New returns the API server of a cluster with so many nodes.
func New(nodes int) *Server {
	return &Server{nodes: nodes, generations: make([]atomic.Int32, nodes*PodsPerNode)}
}

// SendPod sends an event to the present watchers.
func (s *Server) SendPod(event watch.EventType, p *corev1.Pod) {
	s.send("pods", p.Spec.NodeName, frame(event, "Pod", p))
}

func (s *Server) send(plural, node string, event []byte) {
	for key := range s.watchers.Range {
		if w := key.(*watcher); w.plural == plural && w.follows(node) {
			select {
			case w.events <- event:
			case <-w.gone:
			}
		}
	}
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", runtime.ContentTypeJSON)
	var patch struct{ Status any }
	switch plural := path.Base(r.URL.Path); {
	case plural == "events":
		_, _ = w.Write([]byte("{}"))
	case plural == "status" && json.NewDecoder(r.Body).Decode(&patch) == nil:
		name := path.Base(path.Dir(r.URL.Path))
		s.statuses.Store(name, patch.Status)
		s.StatusWrites.Add(1)
		_ = json.NewEncoder(w).Encode(s.route(name))
		s.send("egressroutes", "", line(watch.Modified, s.route(name)))
	case r.FormValue("watch") == "true" && slices.Contains([]string{"pods", "nodes", "namespaces", "egressroutes"}, plural):
		s.watch(w, r, plural)
	default:
		w.WriteHeader(http.StatusForbidden)
	}
}

func (s *Server) route(name string) any {
	status, _ := s.statuses.Load(name)
	r := route(name, metav1.ObjectMeta{Name: name, UID: types.UID(name), Generation: 1, ResourceVersion: "1"}, status)
	if name == sharedRoute {
		r["spec"] = sharedSpec(s.Shared)
	}
	return r
}

func (s *Server) watch(rw http.ResponseWriter, r *http.Request, plural string) {
	_, node, _ := strings.Cut(r.FormValue("fieldSelector"), "=")
	selector, err := labels.Parse(r.FormValue("labelSelector"))
	if err != nil {
		http.Error(rw, err.Error(), http.StatusBadRequest)
		return
	}
	w := &watcher{plural: plural, node: node, labels: selector, events: make(chan []byte, 1024), gone: r.Context().Done()}
	s.watchers.Store(w, true)
	defer s.watchers.Delete(w)
	if plural != "egressroutes" {
		rw.Header().Set("Content-Type", runtime.ContentTypeProtobuf+";stream=watch")
	}
	out := bufio.NewWriterSize(rw, 1<<18)
	put := func(event []byte) { _, _ = out.Write(event) } // Flush has the error
	if r.FormValue("sendInitialEvents") == "true" {
		s.list(w, put)
	}
	for out.Flush() == nil && http.NewResponseController(rw).Flush() == nil {
		select {
		case event := <-w.events:
			put(event)
		case <-w.gone:
			return
		}
	}
}

func (s *Server) list(w *watcher, put func([]byte)) {
	end := metav1.ObjectMeta{ResourceVersion: "1", Annotations: map[string]string{metav1.InitialEventsAnnotationKey: "true"}}
	switch w.plural {
	case "pods":
		for at := range slot(len(s.generations)) {
			if w.follows(nodeName(at.node())) {
				put(frame(watch.Added, "Pod", at.pod(int(s.generations[at].Load()), true)))
			}
		}
		put(frame(watch.Bookmark, "Pod", &corev1.Pod{ObjectMeta: end}))
	case "nodes":
		for i := range s.nodes {
			if w.follows(nodeName(i)) {
				put(frame(watch.Added, "Node", node(i)))
			}
		}
		put(frame(watch.Bookmark, "Node", &corev1.Node{ObjectMeta: end}))
	case "namespaces":
		for i := range namespaces {
			put(frame(watch.Added, "Namespace", namespace(i)))
		}
		put(frame(watch.Bookmark, "Namespace", &corev1.Namespace{ObjectMeta: end}))
	default:
		for i := range Routes {
			put(line(watch.Added, s.route(Namespace(i*selectedOneIn))))
		}
		if s.Shared > 0 {
			put(line(watch.Added, s.route(sharedRoute)))
		}
		put(line(watch.Bookmark, route("", end, nil)))
	}
}

// frame encodes an event as protobuf, and line as JSON. Neither can fail for this package's objects.
func frame(event watch.EventType, kind string, object interface{ Marshal() ([]byte, error) }) []byte {
	raw, _ := object.Marshal()
	raw, _ = (&runtime.Unknown{TypeMeta: runtime.TypeMeta{APIVersion: "v1", Kind: kind}, Raw: raw}).Marshal()
	raw, _ = (&metav1.WatchEvent{Type: string(event), Object: runtime.RawExtension{Raw: append([]byte("k8s\x00"), raw...)}}).Marshal()
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(raw))), raw...)
}

func line(event watch.EventType, object any) []byte {
	text, _ := json.Marshal(map[string]any{"type": event, "object": object})
	return append(text, '\n')
}
