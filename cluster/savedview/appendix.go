package savedview

import (
	"bytes"
	"encoding/json"
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
)

// appendix is the second JSON value in the file of a saved cluster.Snapshot. Stored views have these fields only here,
// and the previous release reads them only here. New fields go into the first value (type saved).
type appendix struct {
	Limits map[string]limits `json:"Limits"` // by route
	// MisspeltKeys has the annotation keys that look like typos of Sallyport's. The map's key is a Namespace's name, or a Pod's
	// podKey.
	MisspeltKeys map[string]string `json:"MisspeltKeys,omitempty"`
	// NodeLabels is by the name of the Node.
	NodeLabels    map[string]map[string]string `json:"NodeLabels,omitempty"`
	ServiceRanges []netip.Prefix               `json:"ServiceRanges,omitempty"`
	Invalid       []invalidRoute               `json:"Invalid,omitempty"`
}

type limits struct {
	Megabits          int `json:"megabits,omitempty"`
	ConnectionsPerPod int `json:"connectionsPerPod,omitempty"`
}

type invalidRoute struct {
	Name              string        `json:"Name"`
	NamespaceSelector selector      `json:"NamespaceSelector"`
	PodSelector       selector      `json:"PodSelector"`
	Destinations      []destination `json:"Destinations"`
}

func toInvalidRoute(r cluster.InvalidRoute) invalidRoute {
	return invalidRoute{r.Name, toSelector(r.NamespaceSelector), toSelector(r.PodSelector), each(r.Destinations, toDestination)}
}

func (r invalidRoute) restore() cluster.InvalidRoute {
	return cluster.InvalidRoute{
		Name: r.Name, NamespaceSelector: r.NamespaceSelector.restore(),
		PodSelector: r.PodSelector.restore(), Destinations: each(r.Destinations, destination.restore),
	}
}

func podKey(p *cluster.Pod) string { return p.Namespace + "/" + p.Name }

// withAppendix appends the appendix of s, unless it is empty, to body, the encoded first value.
func withAppendix(body []byte, s cluster.Snapshot) ([]byte, error) {
	a := appendix{
		Limits: map[string]limits{}, MisspeltKeys: map[string]string{},
		ServiceRanges: s.ServiceRanges, Invalid: each(s.Invalid, toInvalidRoute),
	}
	for _, r := range s.Routes {
		if r.Limits != (cluster.Limits{}) {
			a.Limits[r.Name] = limits(r.Limits)
		}
	}
	for _, ns := range s.Namespaces {
		if ns.MisspeltKey != "" {
			a.MisspeltKeys[ns.Name] = ns.MisspeltKey
		}
	}
	for i := range s.Pods {
		if p := &s.Pods[i]; p.MisspeltKey != "" {
			a.MisspeltKeys[podKey(p)] = p.MisspeltKey
		}
	}
	a.NodeLabels = map[string]map[string]string{}
	for _, n := range s.Nodes {
		if len(n.Labels) > 0 {
			a.NodeLabels[n.Name] = n.Labels
		}
	}
	if len(a.Limits)+len(a.MisspeltKeys)+len(a.NodeLabels)+len(a.ServiceRanges)+len(a.Invalid) == 0 {
		return body, nil
	}
	text, err := json.Marshal(a)
	return append(body, text...), err
}

// readAppendix fills in the fields of s from text, the rest of the file after the first value.
func readAppendix(text []byte, s *cluster.Snapshot) error {
	if len(bytes.TrimSpace(text)) == 0 {
		return nil
	}
	var a appendix
	err := json.Unmarshal(text, &a)
	s.ServiceRanges = a.ServiceRanges
	s.Invalid = each(a.Invalid, invalidRoute.restore)
	for i := range s.Routes {
		s.Routes[i].Limits = cluster.Limits(a.Limits[s.Routes[i].Name])
	}
	for i := range s.Nodes {
		s.Nodes[i].Labels = a.NodeLabels[s.Nodes[i].Name]
	}
	for i := range s.Namespaces {
		s.Namespaces[i].MisspeltKey = a.MisspeltKeys[s.Namespaces[i].Name]
	}
	for i := range s.Pods {
		s.Pods[i].MisspeltKey = a.MisspeltKeys[podKey(&s.Pods[i])]
	}
	return err
}
