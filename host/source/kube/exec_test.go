package kube

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/rest"
)

func TestExec(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/v1/namespaces/sallyport/pods/gw-0/exec" {
			w.WriteHeader(http.StatusForbidden)
			_, _ = w.Write([]byte(`{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"Forbidden","code":403}`))
			return
		}
		conn, err := (&websocket.Upgrader{Subprotocols: []string{"v5.channel.k8s.io"}}).Upgrade(w, r, nil)
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		q := r.URL.Query()
		for _, message := range []string{"\x01" + strings.Join(q["command"], "|"), "\x02" + q.Get("container"), "\x03" + `{"status":"Success"}`} {
			_ = conn.WriteMessage(websocket.BinaryMessage, []byte(message))
		}
		_ = conn.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(websocket.CloseNormalClosure, ""))
	}))
	defer server.Close()
	f, err := NewForwarder(&rest.Config{Host: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	var stdout, stderr strings.Builder
	err = f.Exec(t.Context(), "sallyport", "gw-0", "gateway", []string{"a b", "c&d"}, &stdout, &stderr)
	if err != nil || stdout.String() != "a b|c&d" || stderr.String() != "gateway" {
		t.Errorf("printed %q and %q: %v", &stdout, &stderr, err)
	}
	if err := f.Exec(t.Context(), "other", "gw-0", "gateway", []string{"a"}, &stdout, &stderr); !apierrors.IsForbidden(err) {
		t.Errorf("a refusal is %v", err)
	}
}
