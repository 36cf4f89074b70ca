package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	corev1 "k8s.io/api/core/v1"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/preview"
	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/source/kube"
	"github.com/sallyport/sallyport/host/source/manifest"
	"github.com/sallyport/sallyport/internal/kubeapply"
	"github.com/sallyport/sallyport/vip"
)

// previewFlags are the flags of "sallyport check --cluster", which previews a change against a cluster's live objects.
type previewFlags struct {
	enabled   bool
	deletions []string
	applier   string
	output    string
	access    clusterAccess
}

func (p *previewFlags) register(f *pflag.FlagSet) {
	f.BoolVar(&p.enabled, "cluster", false, "preview what applying the manifests would do to the cluster's pods")
	f.StringArrayVar(&p.deletions, "delete", nil,
		"with --cluster: preview the deletion of egressroute/NAME, or of a file's objects (repeatable)")
	f.StringVar(&p.applier, "field-manager", kubeapply.ClientSide,
		"with --cluster: who applies the manifests, such as helm, or kubectl for kubectl apply --server-side")
	f.StringVarP(&p.output, "output", "o", "text", "with --cluster: text or json")
	p.access.register(f)
	f.Lookup("namespace").Usage = "with --cluster: your team's namespace, and that of workloads without one; default: the context's"
	f.Lookup("timeout").Usage = "with --cluster: timeout for each gateway's answer"
}

// previewAnswer is the output of the command.
type previewAnswer struct {
	preview.Result
	Harmful bool `json:"harmful"`
	// OnlyNamespaces is set if the account may not list all pods. The answer then has only the pods of these namespaces.
	OnlyNamespaces []string `json:"onlyNamespaces,omitempty"`
	// UnreadNamespaces are those that the change concerns, and that the account may not read. They make the answer incomplete.
	UnreadNamespaces []string `json:"unreadNamespaces,omitempty"`
	// FieldManagers have applied the objects, and would get another result. Without --field-manager, the answer is incomplete.
	FieldManagers []string `json:"fieldManagers,omitempty"`
	Notes         []string `json:"notes"`
}

// run previews the change. vips are the values of --vip. resolve is nil if no hostname may be resolved.
func (p *previewFlags) run(cmd *cobra.Command, paths, vips []string, resolve resolveFunc) error {
	if p.output != "text" && p.output != "json" {
		return fmt.Errorf("--output %s: choose text or json", p.output)
	}
	applied, invalid, err := manifest.LoadFinished(paths, cmd.InOrStdin())
	files, routes := p.splitDeletions()
	gone, invalidGone, goneErr := manifest.LoadFinished(files, cmd.InOrStdin())
	if goneErr != nil {
		goneErr = fmt.Errorf("--delete: %w: give egressroute/NAME, or a file", goneErr)
	}
	if err := errors.Join(err, goneErr); err != nil {
		return err
	}
	if invalid = append(invalid, invalidGone...); len(invalid) > 0 {
		return p.finish(cmd, notPreviewedFor(invalid))
	}
	client, forwarder, err := p.access.connect("check")
	if err != nil {
		return incompleteError{err}
	}
	own := cmp.Or(p.access.survey.Namespace, client.Namespace())
	for _, o := range slices.Concat(applied, gone) {
		o.SetNamespace(cmp.Or(o.GetNamespace(), own))
	}
	deleted := manifest.SnapshotOf(gone).WithMissing(cluster.Snapshot{Routes: routes})
	// An object that is deleted first has nothing to merge with.
	merging := slices.DeleteFunc(slices.Clone(applied), func(o *kubeapply.Object) bool {
		name := kube.NameOf(o)
		return slices.ContainsFunc(gone, func(g *kubeapply.Object) bool { return kube.NameOf(g) == name }) ||
			slices.ContainsFunc(routes, func(r cluster.Route) bool { return cluster.KindRoute.Named(r.Name) == name })
	})

	var gateways survey.Settings
	var gatewaysErr error
	var asking sync.WaitGroup
	config := p.access.survey
	config.Namespace = "" // the release's
	asking.Go(func() { gateways, gatewaysErr = survey.FetchSettings(cmd.Context(), config, client, forwarder) })
	live, err := client.Live(cmd.Context(), merging, func(routes []cluster.Route) []string {
		return append(namespacesOf(manifest.SnapshotOf(applied), routes), append(namespacesOf(deleted, routes), own)...)
	})
	if asking.Wait(); err != nil {
		return incompleteError{err}
	}
	if vips != nil {
		gateways.VIPs = vips
	}
	answerOf := func(applier string) (previewAnswer, error) {
		objects, err := live.Apply(applied, applier)
		if err != nil {
			return previewAnswer{}, err
		}
		stored := manifest.SnapshotOf(objects)
		if len(stored.Problems) > 0 {
			a := notPreviewedFor(stored.Problems)
			a.Notes = append(a.Notes, "the problem comes from a field that the live object keeps: set it to null in the manifest")
			return a, nil
		}
		// Each hostname is resolved once, so that the answers of two appliers can be compared.
		gateways.Names = withResolved(gateways.Names, slices.Concat(stored.Routes, live.Routes), resolve)
		return compareWithLive(live, gateways, stored, deleted)
	}
	a, err := answerOf(p.applier)
	if err != nil {
		return err
	}
	for _, other := range live.OtherAppliers(p.applier) {
		if theirs, err := answerOf(other); err != nil || !reflect.DeepEqual(theirs.Result, a.Result) {
			a.FieldManagers = append(a.FieldManagers, other)
			a.Notes = append(a.Notes, fmt.Sprintf("%s has applied these objects, and would get another result than %s: "+
				"say who applies the manifests with --field-manager", other, p.applier))
		}
	}
	if gatewaysErr != nil && vips == nil {
		a.Notes = append(a.Notes,
			"the gateways' pods cannot be read, so every VIP is assumed to exist: give the gateways' VIPs with --vip")
	}
	return p.finish(cmd, a)
}

// routeReference matches the names that kubectl has for a route.
var routeReference = regexp.MustCompile(`^(?i:egressroutes?(?:\.sallyport\.dev)?)/([^/]+)$`)

// splitDeletions returns the files and the routes of --delete.
func (p *previewFlags) splitDeletions() (files []string, routes []cluster.Route) {
	for _, what := range p.deletions {
		if m := routeReference.FindStringSubmatch(what); m != nil {
			routes = append(routes, cluster.Route{Name: m[1]})
		} else {
			files = append(files, what)
		}
	}
	return files, routes
}

// notPreviewedFor returns the answer for manifests that the API server would reject.
func notPreviewedFor(invalid []cluster.Problem) previewAnswer {
	result := preview.Compare(cluster.Snapshot{}, cluster.Snapshot{Problems: invalid}, nil)
	return previewAnswer{Result: result, Notes: []string{notPreviewed}}
}

// namespacesOf returns the namespaces that the manifests name, and those that their routes name now or in the cluster.
func namespacesOf(manifests cluster.Snapshot, live []cluster.Route) (names []string) {
	for _, n := range manifests.Namespaces {
		names = append(names, n.Name)
	}
	for _, p := range manifests.Pods {
		names = append(names, p.Namespace)
	}
	for _, r := range slices.Concat(manifests.Routes, live) {
		if !slices.ContainsFunc(manifests.Routes, func(changed cluster.Route) bool { return changed.Name == r.Name }) {
			continue
		}
		if name := r.NamespaceSelector.MatchLabels[corev1.LabelMetadataName]; name != "" {
			names = append(names, name)
		}
		for _, e := range r.NamespaceSelector.Expressions {
			if e.Key == corev1.LabelMetadataName && e.Operator == cluster.In {
				names = append(names, e.Values...)
			}
		}
	}
	return names
}

// compareWithLive builds the plans with and without the change, as gateways with these settings would.
func compareWithLive(live *kube.Live, gateways survey.Settings, applied, deleted cluster.Snapshot) (previewAnswer, error) {
	vips, err := vip.ParseAll(gateways.VIPs)
	if err != nil {
		return previewAnswer{}, err
	}
	var addrs []netip.Addr
	for _, v := range vips {
		addrs = append(addrs, v.Addr)
	}
	live.Internal, live.PodPool, live.VIPZones = gateways.Internal, gateways.PodPool, vip.Zones(vips)
	live.Names = cluster.Names{{}: gateways.Names}
	after, err := live.Edit(applied, deleted)
	if err != nil {
		return previewAnswer{}, err
	}
	a := previewAnswer{
		Result:         preview.Compare(live.WithBlocks(vip.Blocks(vips)), after.WithBlocks(vip.Blocks(vips)), addrs),
		OnlyNamespaces: live.OnlyNamespaces, UnreadNamespaces: unreadNamespaces(live, applied, deleted),
		Notes: notesOfPreview(live, applied, deleted),
	}
	a.Problems = slices.DeleteFunc(a.Problems, func(p cluster.Problem) bool {
		return live.Nodes == nil && p.Reason == cluster.UnknownNode
	})
	// An account that does not see all pods cannot know that an exclusive route blocks none.
	a.Harmful = a.Result.Harmful() || (live.OnlyNamespaces != nil && len(a.Exclusive) > 0)
	return a, nil
}

// unreadNamespaces returns the namespaces whose labels are unknown, and those of the change whose pods were not read.
func unreadNamespaces(live *kube.Live, applied, deleted cluster.Snapshot) []string {
	names := slices.Clone(live.UnreadNamespaces)
	for _, name := range slices.Concat(namespacesOf(applied, live.Routes), namespacesOf(deleted, live.Routes)) {
		if live.OnlyNamespaces != nil && !slices.Contains(live.OnlyNamespaces, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// notesOfPreview says what the preview has had to assume or to leave out.
func notesOfPreview(live *kube.Live, applied, deleted cluster.Snapshot) []string {
	notes := append([]string{}, live.Unknown...)
	if len(deleted.Routes) > 0 {
		notes = append(notes,
			fmt.Sprintf("a deleted route that fails closed first blocks its destinations for %s", cluster.DeletedRouteBlocksFor))
	}
	if len(deleted.Namespaces)+len(deleted.Pods) > 0 {
		notes = append(notes, "the pods that the deletion removes are not listed")
	}
	if len(applied.Services)+len(deleted.Services) > 0 {
		notes = append(notes, "Services and callbacks are not previewed")
	}
	return notes
}

// withResolved adds the addresses of the routes' hostnames that the gateways do not know. A failed lookup adds none.
func withResolved(known map[string][]netip.Addr, routes []cluster.Route, resolve resolveFunc) map[string][]netip.Addr {
	all := map[string][]netip.Addr{}
	maps.Copy(all, known)
	for _, r := range routes {
		for _, d := range r.Destinations {
			isExactHost := d.Host != "" && !strings.HasPrefix(d.Host, "*")
			if _, asked := all[d.Host]; !asked && resolve != nil && isExactHost {
				all[d.Host], _ = resolve(d.Host)
			}
		}
	}
	return all
}
