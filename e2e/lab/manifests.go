package lab

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"sigs.k8s.io/yaml"
)

// RoutesAnnotation opts a pod, or a namespace's pods, in to routes.
const RoutesAnnotation = "sallyport.dev/egress-routes"

// Manifests is the folder that the programs read as --source dir:PATH: one object
// a file, each written elsewhere and renamed into place.
type Manifests struct {
	Dir     string
	scratch string // on the same file system
	// IPv6First names the IPv6 address before the IPv4 one, as clusters do whose first
	// family is IPv6.
	IPv6First bool
	// DualStackPods and DualStackNodes keep the second family of pods, or of Nodes, despite Options.IPv4Only or IPv6Only.
	DualStackPods, DualStackNodes bool
	// NoPodCIDRs leaves the pod CIDRs out of the Nodes, as a CNI with its own IPAM does.
	NoPodCIDRs bool

	ipv4Only bool
	ipv6Only bool
	zones    map[string]string // by node
	labels   sync.Map          // by node, a map[string]string

	selection selection
}

// both gives an IPv4 address, or a range, and its twin in the order of the cluster.
func (m *Manifests) both(four, six string, dualStack bool) []string {
	switch {
	case m.ipv4Only && !dualStack:
		return []string{four}
	case m.ipv6Only && !dualStack:
		return []string{six}
	case m.IPv6First:
		return []string{six, four}
	}
	return []string{four, six}
}

type object = map[string]any

// WriteNode writes a Node; its first address, which has a twin, is the tunnel end.
func (m *Manifests) WriteNode(name string, cidr netip.Prefix, addrs []netip.Addr) error {
	var addresses []object
	for _, a := range m.both(addrs[0].String(), Twin(addrs[0]).String(), m.DualStackNodes) {
		addresses = append(addresses, object{"type": "InternalIP", "address": a})
	}
	for _, a := range addrs[1:] {
		addresses = append(addresses, object{"type": "ExternalIP", "address": a.String()})
	}
	ranges := m.both(cidr.String(), TwinRange(cidr).String(), m.DualStackPods)
	spec := object{"podCIDR": ranges[0], "podCIDRs": ranges}
	if m.NoPodCIDRs {
		clear(spec)
	}
	labels := map[string]string{}
	if given, has := m.labels.Load(name); has {
		maps.Copy(labels, given.(map[string]string))
	}
	if zone := m.zones[name]; zone != "" {
		labels["topology.kubernetes.io/zone"] = zone
	}
	return m.Write("Node", "", name, object{
		"apiVersion": "v1", "kind": "Node",
		"metadata": metadata("", name, "", labels, nil),
		"spec":     spec,
		"status":   object{"addresses": addresses},
	})
}

// ListNode writes the Node of node j again, with its tunnel ends as its only addresses.
func (l *Lab) ListNode(j int) error {
	return l.Manifests.WriteNode(NodeName(j), PodCIDR(j), []netip.Addr{l.NodeIP(j)})
}

// Label replaces the labels of node j's Node, except for its zone.
func (l *Lab) Label(j int, labels map[string]string) error {
	l.Manifests.labels.Store(NodeName(j), labels)
	return l.Manifests.WriteNode(NodeName(j), PodCIDR(j), l.nodeAddrs(j))
}

// WriteNamespace writes a Namespace.
func (m *Manifests) WriteNamespace(name string, labels, annotations map[string]string) error {
	return m.Write("Namespace", "", name, object{
		"apiVersion": "v1", "kind": "Namespace", "metadata": metadata("", name, "", labels, annotations),
	})
}

// PodManifest is what a Pod's file says.
type PodManifest struct {
	Namespace, Name, UID, Node string
	Addr                       netip.Addr // zero: scheduled, no address yet
	Labels, Annotations        map[string]string
	HostNetwork                bool
	Phase                      string // default Running
	Deleting                   bool   // as long as it is there: the API has its deletionTimestamp
}

// WritePod writes a Pod.
func (m *Manifests) WritePod(p PodManifest) error {
	if p.Phase == "" {
		p.Phase = "Running"
	}
	m.selection.notePod(p)
	spec, status := object{"nodeName": p.Node}, object{"phase": p.Phase}
	if p.HostNetwork {
		spec["hostNetwork"] = true
	}
	if p.Addr.IsValid() {
		ips := m.both(p.Addr.String(), Twin(p.Addr).String(), m.DualStackPods)
		var all []object
		for _, ip := range ips {
			all = append(all, object{"ip": ip})
		}
		status["podIP"], status["podIPs"] = ips[0], all
	}
	meta := metadata(p.Namespace, p.Name, p.UID, p.Labels, p.Annotations)
	if p.Deleting {
		meta["deletionTimestamp"] = time.Now().UTC().Format(time.RFC3339)
	}
	return m.Write("Pod", p.Namespace, p.Name, object{
		"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec, "status": status,
	})
}

// WriteRoute writes an EgressRoute, given its spec as YAML.
func (m *Manifests) WriteRoute(name, spec string) error {
	var s object
	if err := yaml.Unmarshal([]byte(spec), &s); err != nil {
		return fmt.Errorf("read the spec of EgressRoute %s: %w", name, err)
	}
	return m.Write("EgressRoute", "", name, object{
		"apiVersion": "sallyport.dev/v1alpha1", "kind": "EgressRoute",
		"metadata": object{"name": name}, "spec": s,
	})
}

// Called is a port of a Service that partners call at a VIP.
type Called struct {
	Name, Protocol string
	Port, Target   uint16
}

// WriteService writes one that answers at the VIPs of the route, and the pods that are ready.
func (m *Manifests) WriteService(name, route string, pods []netip.Addr, ports ...Called) error {
	var outside, inside []object
	for _, p := range ports {
		outside = append(outside, object{"name": p.Name, "protocol": p.Protocol, "port": p.Port, "targetPort": p.Target})
		inside = append(inside, object{"name": p.Name, "protocol": p.Protocol, "port": p.Target})
	}
	meta := metadata("default", name, "", nil, map[string]string{RoutesAnnotation: route})
	errs := []error{m.Write("Service", "default", name, object{
		"apiVersion": "v1", "kind": "Service", "metadata": meta,
		"spec": object{"type": "LoadBalancer", "loadBalancerClass": "sallyport.dev/vip", "allocateLoadBalancerNodePorts": false, "ports": outside},
	})}
	for kind, v6 := range map[string]bool{"IPv4": false, "IPv6": true} {
		endpoints := []object{}
		for _, a := range pods {
			if a.Is6() == v6 {
				endpoints = append(endpoints, object{"addresses": []string{a.String()}, "conditions": object{"ready": true}})
			}
		}
		slice := name + "-" + strings.ToLower(kind)
		errs = append(errs, m.Write("EndpointSlice", "default", slice, object{
			"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": kind, "endpoints": endpoints, "ports": inside,
			"metadata": metadata("default", slice, "", map[string]string{"kubernetes.io/service-name": name}, nil),
		}))
	}
	return errors.Join(errs...)
}

// Write writes any object.
func (m *Manifests) Write(kind, namespace, name string, o map[string]any) error {
	text, err := yaml.Marshal(o)
	if err != nil {
		return fmt.Errorf("write %s %s: %w", kind, name, err)
	}
	return m.WriteText(fileName(kind, namespace, name), string(text))
}

// WriteText puts a file of any content, also of a broken one, into the folder.
func (m *Manifests) WriteText(file, text string) error {
	m.selection.noteFile(file, text)
	f, err := os.CreateTemp(m.scratch, "*")
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	_, err = f.WriteString(text)
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	if err == nil {
		err = os.Rename(f.Name(), filepath.Join(m.Dir, file))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	return nil
}

// Remove removes an object's file.
func (m *Manifests) Remove(kind, namespace, name string) error {
	if err := os.Remove(m.Path(kind, namespace, name)); err != nil {
		return fmt.Errorf("remove %s %s: %w", kind, name, err)
	}
	return nil
}

// Path is the file of an object.
func (m *Manifests) Path(kind, namespace, name string) string {
	return filepath.Join(m.Dir, fileName(kind, namespace, name))
}

// AddFakePods writes pods that exist on paper only: 10.245.0.0 upwards, spread over
// the nodes, in namespace "default", named fake-0 upwards, with the annotation.
func (l *Lab) AddFakePods(count int, routes func(i int) string) error {
	for i := range count {
		p := PodManifest{
			Namespace: "default", Name: fmt.Sprintf("fake-%d", i), UID: newUID(), Node: NodeName(i%l.Options.Nodes + 1),
			Addr:   netip.AddrFrom4([4]byte{10, 245, byte(i >> 8), byte(i)}),
			Labels: map[string]string{"app": "fake"}, Annotations: map[string]string{RoutesAnnotation: routes(i)},
		}
		if err := l.Manifests.WritePod(p); err != nil {
			return err
		}
	}
	return nil
}

// AddFakeRoutes writes routes fake-0 upwards to two destinations each, which do not
// exist, in 198.18.0.0/15 (RFC 2544), for every namespace.
func (l *Lab) AddFakeRoutes(count int) error {
	for i := range count {
		err := l.Manifests.WriteRoute(fmt.Sprintf("fake-%d", i), fmt.Sprintf(`
vip: %s
namespaceSelector: {}
destinations:
- cidr: 198.18.%d.%d/32
  ports: [{protocol: TCP, port: 443, endPort: 444}]
- cidr: 198.19.%[2]d.%[3]d/32
`, l.Options.VIPs[i%len(l.Options.VIPs)], i>>8, i&255))
		if err != nil {
			return err
		}
	}
	return nil
}

func metadata(namespace, name, uid string, labels, annotations map[string]string) object {
	o := object{"name": name}
	for key, value := range map[string]string{"namespace": namespace, "uid": uid} {
		if value != "" {
			o[key] = value
		}
	}
	for key, value := range map[string]map[string]string{"labels": labels, "annotations": annotations} {
		if len(value) > 0 {
			o[key] = value
		}
	}
	return o
}

func fileName(kind, namespace, name string) string {
	if namespace != "" {
		name = namespace + "." + name
	}
	return strings.ToLower(kind) + "-" + name + ".yaml"
}

func newUID() string {
	var b [16]byte
	_, _ = rand.Read(b[:])
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// NewKey is a line of a gossip key file.
func NewKey() string {
	var b [32]byte
	_, _ = rand.Read(b[:])
	return hex.EncodeToString(b[:]) + "\n"
}
