package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	// pluginTokenLifetime outlasts a node that is off for weeks. An API server may shorten it.
	pluginTokenLifetime = 30 * 24 * time.Hour
	// renewTokenEvery is short, because an API server may allow only an hour, and a token ends early with its Node or its account.
	renewTokenEvery = 20 * time.Minute
)

// PluginAccount keeps a token of the CNI plugin's service account, which is bound to one Node. It also notices when
// Sallyport is removed without its uninstall Job.
type PluginAccount struct {
	client    *Client
	account   types.NamespacedName
	daemonSet string // the agents', in the account's namespace; may be ""
	node      string
	loop      *reconcile.Loop
	changed   func()

	mu     sync.Mutex
	access cluster.APIAccess
}

// NewPluginAccount starts nothing.
func NewPluginAccount(client *Client, account types.NamespacedName, daemonSet, node string, log *slog.Logger) (*PluginAccount, error) {
	config := client.Config()
	if err := rest.LoadTLSFiles(config); err != nil {
		return nil, fmt.Errorf("read the API server's CA certificate: %w", err)
	}
	p := &PluginAccount{client: client, account: account, daemonSet: daemonSet, node: node}
	p.access = cluster.APIAccess{Server: config.Host, CA: config.CAData}
	p.loop = reconcile.New("CNI plugin's token", log, p.renew)
	p.loop.Resync = renewTokenEvery
	p.loop.Failure = "cannot get a token for the CNI plugin, will retry"
	p.loop.FailureLevel = slog.LevelWarn
	return p, nil
}

// Run renews the token until the context ends. It calls changed after each change of Access.
func (p *PluginAccount) Run(ctx context.Context, changed func()) {
	p.changed = changed
	var watches sync.WaitGroup
	defer watches.Wait()
	if p.daemonSet != "" {
		namespace := p.account.Namespace
		watches.Go(func() { p.awaitDeletion(ctx, corev1.SchemeGroupVersion.WithResource("namespaces"), "", namespace) })
		watches.Go(func() {
			p.awaitDeletion(ctx, appsv1.SchemeGroupVersion.WithResource("daemonsets"), namespace, p.daemonSet)
		})
	}
	_ = p.loop.RunNow(ctx) // it never fails
}

// Access returns the newest token.
func (p *PluginAccount) Access() cluster.APIAccess {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.access
}

func (p *PluginAccount) edit(change func(*cluster.APIAccess)) {
	p.mu.Lock()
	change(&p.access)
	p.mu.Unlock()
	p.changed()
}

// Problems reports a token that cannot be renewed.
func (p *PluginAccount) Problems() []cluster.Problem {
	err := p.loop.Err()
	if err == nil {
		return nil
	}
	return []cluster.Problem{cluster.CNITokenMissing.On(cluster.KindNode.Named(p.node),
		fmt.Sprintf("%v: without a valid token, no pod can start on the node while its agent is down", err))}
}

func (p *PluginAccount) renew(ctx context.Context) error {
	request := authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
		ExpirationSeconds: new(int64(pluginTokenLifetime / time.Second)),
		BoundObjectRef:    &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Node", Name: p.node},
	}}
	body, _ := json.Marshal(request) // all its types can be encoded
	result := p.client.core.Post().Namespace(p.account.Namespace).Resource("serviceaccounts").Name(p.account.Name).SubResource("token").
		SetHeader("Content-Type", wholeObjects).SetHeader("Accept", wholeObjects).Body(body).Timeout(nodePatchTimeout).Do(ctx)
	answer, _ := result.Raw()
	err := result.Error()
	if err == nil {
		err = json.Unmarshal(answer, &request)
	}
	if err != nil {
		return fmt.Errorf("request a token of the service account %s: %w", p.account, err)
	}
	p.edit(func(a *cluster.APIAccess) { a.Token = request.Status.Token })
	return nil
}

// awaitDeletion sets APIAccess.Uninstalled when the object is deleted. It watches from the start, because the agent has lost its
// permissions by the time that it is stopped, and only an open watch outlives them.
func (p *PluginAccount) awaitDeletion(ctx context.Context, resource schema.GroupVersionResource, namespace, name string) {
	client, err := metadata.NewForConfigAndClient(p.client.Config(), p.client.http)
	for again := err == nil; again; again = reconcile.Pause(ctx, time.Second) {
		options := metav1.ListOptions{FieldSelector: "metadata.name=" + name, ResourceVersion: "0"}
		events, err := client.Resource(resource).Namespace(namespace).Watch(ctx, options)
		if err != nil { // the agent's Source reports a server that fails
			reconcile.Pause(ctx, 10*time.Second)
			continue
		}
		for event := range events.ResultChan() {
			object, is := event.Object.(*metav1.PartialObjectMetadata)
			if is && (event.Type == watch.Deleted || object.DeletionTimestamp != nil) {
				p.edit(func(a *cluster.APIAccess) { a.Uninstalled = true })
			}
		}
	}
}
