package cluster

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
)

// AuditEvent is one line of the AuditLog: what became of a request (audit.k8s.io/v1, Event).
type AuditEvent struct {
	Stage      string
	Verb       string
	RequestURI string
	User       struct{ Username string }
	ObjectRef  *struct {
		APIGroup, Resource, Subresource, Namespace, Name string
	}
	ResponseStatus *struct{ Code int32 }
}

// ListKind is how a client got all objects of a resource.
type ListKind string

// The kinds of list.
const (
	PlainList     ListKind = "plain"     // a request with the verb list
	StreamingList ListKind = "streaming" // a watch with sendInitialEvents=true
)

// Lists returns the kinds of list of a resource that the server has granted to a service account, in order of first use.
func (a *APIServer) Lists(account, resource string) ([]ListKind, error) {
	log, err := os.ReadFile(a.AuditLog)
	if err != nil {
		return nil, err
	}
	var kinds []ListKind
	for line := range bytes.Lines(log[:bytes.LastIndexByte(log, '\n')+1]) { // the server may be writing the last line
		var e AuditEvent
		if err := json.Unmarshal(line, &e); err != nil {
			return nil, fmt.Errorf("read the audit log: %w: %s", err, line)
		}
		granted := e.ResponseStatus != nil && e.ResponseStatus.Code == http.StatusOK
		if !granted || e.User.Username != account || e.ObjectRef == nil || e.ObjectRef.Resource != resource {
			continue
		}
		if kind := e.listKind(); kind != "" && !slices.Contains(kinds, kind) {
			kinds = append(kinds, kind)
		}
	}
	return kinds, nil
}

func (e AuditEvent) listKind() ListKind {
	switch {
	case e.Verb == "list":
		return PlainList
	case e.Verb == "watch" && strings.Contains(e.RequestURI, "sendInitialEvents=true"):
		return StreamingList
	}
	return ""
}
