package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/netns"
)

// crdFile is relative to the checkout, from which make runs chaos.
const crdFile = "charts/sallyport/files/crds/sallyport.dev_egressroutes.yaml"

// api is a real API server with a copy of a lab's manifests. The gateways read it, and write the routes' conditions there.
// Each reaches it on its node's loopback, so no fault of the network is in the way.
type api struct {
	server *cluster.APIServer
	client dynamic.Interface
	lab    *lab.Lab

	copied   map[string]string // the text of each file
	relays   map[int]relay     // by node
	relaying sync.WaitGroup
}

type relay struct {
	net.Listener
	in *netns.NS
}

// startAPI makes the server the source of the gateways that start from now on.
func startAPI(ctx context.Context, l *lab.Lab, progress io.Writer) (*api, error) {
	programs, err := cluster.Programs(ctx, progress)
	if err != nil {
		return nil, err
	}
	server, err := cluster.StartAPIServer(ctx, programs)
	if err != nil {
		return nil, err
	}
	a := &api{server: server, lab: l, copied: map[string]string{}, relays: map[int]relay{}}
	if err := a.fill(ctx); err != nil {
		return nil, errors.Join(err, a.close())
	}
	l.Options.GatewayArgs = append(l.Options.GatewayArgs, "--source", "kube", "--kubeconfig", server.Kubeconfig)
	return a, nil
}

func (a *api) fill(ctx context.Context) error {
	config, err := clientcmd.BuildConfigFromFlags("", a.server.Kubeconfig)
	if err != nil {
		return err
	}
	config.QPS = -1
	if a.client, err = dynamic.NewForConfig(config); err != nil {
		return err
	}
	if _, err := a.server.Kubectl(ctx, "", "create", "-f", crdFile); err != nil {
		return err
	}
	return lab.AwaitEvery(ctx, tryEvery, backWithin, func() error { return a.follow(ctx) }) // the CRD is not served at once
}

func (a *api) close() error {
	for _, r := range a.relays {
		r.Close()
	}
	defer a.relaying.Wait()
	return a.server.Close()
}

// follow copies the changes of the manifests, and gives a node that has rebooted a new relay.
func (a *api) follow(ctx context.Context) error {
	for _, j := range gatewayNodes {
		a.relayFrom(j)
	}
	files, err := filepath.Glob(filepath.Join(a.lab.Manifests.Dir, "*.yaml"))
	for _, file := range files {
		if text, _ := os.ReadFile(file); len(text) > 0 && string(text) != a.copied[file] {
			if err := a.put(ctx, string(text)); err != nil {
				return fmt.Errorf("copy %s to the API server: %w", file, err)
			}
			a.copied[file] = string(text)
		}
	}
	for file, text := range a.copied {
		if _, gone := os.Stat(file); gone != nil {
			o, resource, _ := a.decode(text) // put has decoded it before
			err = errors.Join(err, resource.Delete(ctx, o.GetName(), *metav1.NewDeleteOptions(0)))
			delete(a.copied, file)
		}
	}
	return err
}

func (a *api) decode(text string) (*unstructured.Unstructured, dynamic.ResourceInterface, error) {
	o := &unstructured.Unstructured{}
	err := yaml.Unmarshal([]byte(text), o)
	resource := o.GroupVersionKind().GroupVersion().WithResource(strings.ToLower(o.GetKind()) + "s")
	return o, a.client.Resource(resource).Namespace(o.GetNamespace()), err
}

func (a *api) put(ctx context.Context, text string) error {
	o, resource, err := a.decode(text)
	if err != nil {
		return err
	}
	o.SetUID("")
	if o.GetKind() == "Pod" {
		o.Object["spec"].(spec)["containers"] = []any{spec{"name": "app", "image": "app"}}
	}
	patch, err := o.MarshalJSON()
	if err != nil {
		return err
	}
	if _, err = resource.Create(ctx, o, metav1.CreateOptions{}); apierrors.IsAlreadyExists(err) {
		_, err = resource.Patch(ctx, o.GetName(), types.MergePatchType, patch, metav1.PatchOptions{})
	}
	if err == nil && o.Object["status"] != nil {
		_, err = resource.Patch(ctx, o.GetName(), types.MergePatchType, patch, metav1.PatchOptions{}, "status")
	}
	return err
}

// relayFrom does nothing while the node reboots.
func (a *api) relayFrom(j int) {
	ns, err := a.lab.Namespace(lab.NodeName(j))
	if err != nil || a.relays[j].in == ns {
		return
	}
	address := strings.TrimPrefix(a.server.URL, "https://")
	r := relay{in: ns}
	if ns.Do(func() error { r.Listener, err = net.Listen("tcp", address); return err }) != nil {
		return
	}
	if old, has := a.relays[j]; has {
		old.Close()
	}
	a.relays[j] = r
	a.relaying.Go(func() {
		for gateway, err := r.Accept(); err == nil; gateway, err = r.Accept() {
			server, err := net.Dial("tcp", address)
			if err != nil {
				gateway.Close()
				continue
			}
			a.relaying.Go(func() { pipe(server, gateway) })
			a.relaying.Go(func() { pipe(gateway, server) })
		}
	})
}

func pipe(to, from net.Conn) {
	_, _ = io.Copy(to, from)
	to.Close()
}
