package admit

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/host/source/manifest"
)

// verdict is what the agent's source says about a pod.
type verdict struct {
	bystander bool
	// listed is true if the source has the pod. uid is its UID there, which for a static pod is that of its mirror pod.
	listed bool
	uid    string
	// fromSavedState is true if the saved view has stood in for the source.
	fromSavedState bool

	settings cni.Settings
	view     cluster.Snapshot // the present routes, and the nodes as far as they are known
}

// judge reads the source.
func judge(ctx context.Context, conf cni.PluginConf, pod Sandbox) (v verdict, err error) {
	if v.settings, err = conf.ReadSettings(); err != nil {
		return v, err
	}
	v.uid = pod.UID
	saved, savedErr := savedview.Restore(filepath.Join(conf.StateDir, v.settings.View)) // the source's answer does not need it
	switch api := v.settings.API; {
	case v.settings.Manifests != "":
		if v.view, err = manifest.Load(v.settings.Manifests); v.view.Incomplete() {
			v.view = v.view.WithMissing(saved)
		}
		// A namespace without a manifest has no labels.
		v.view = v.view.WithMissing(cluster.Snapshot{Namespaces: []cluster.Namespace{{Name: pod.Namespace}}})
	case api != nil:
		v.view, err = readAPI(ctx, *api, v.settings.APIServers, pod)
		if len(v.view.Pods) > 0 {
			v.uid = v.view.Pods[0].UID
		}
		v.fromSavedState = api.Uninstalled && errors.Is(err, errRefused)
	default:
		v.fromSavedState = true
	}
	if v.fromSavedState {
		v.view, err = saved, savedErr
	}
	if err != nil {
		return v, err
	}
	v.view = v.view.WithMissing(cluster.Snapshot{Nodes: saved.Nodes})

	// The routes that the agent last had count too, because Helm or Argo CD may be replacing one.
	deleted, _ := savedview.Restore(filepath.Join(conf.StateDir, v.settings.DeletedRoutes)) // usually there is no such file
	view := v.view.WithMissing(cluster.Snapshot{Routes: saved.Routes}).WithMissing(cluster.Snapshot{Routes: deleted.Routes})
	view.Pods = slices.DeleteFunc(slices.Clone(view.Pods), func(p cluster.Pod) bool { return !p.Describes(v.uid, pod.Addrs) })
	switch v.listed = len(view.Pods) > 0; {
	case v.listed:
		v.bystander = view.HasOnlyBystanders()
	case v.uid == "" && v.settings.Manifests != "": // routes select only Pods
		v.bystander = true
	default:
		v.bystander = view.AllowsOnlyBystanders(pod.Namespace)
	}
	return v, nil
}
