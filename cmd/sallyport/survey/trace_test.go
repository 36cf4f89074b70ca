package survey

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func (i *installation) Pod(_ context.Context, namespace, name string) (*corev1.Pod, error) {
	for _, p := range i.pods {
		if p.Namespace == namespace && p.Name == name {
			return &p, nil
		}
	}
	return nil, nil
}

func TestTheNamespaceIsThePodsOrTheReleases(t *testing.T) {
	var web, old corev1.Pod
	old.Namespace = "default"
	old.Name = "old"
	web.Namespace = "shop"
	web.Name = "web.v1"
	cluster := &installation{pods: []corev1.Pod{gatewayPod("gw-0", "n1", "True"), web, old}}
	for _, c := range []struct{ flag, name, pod, release string }{
		{"shop", "web.v1", "shop/web.v1", ""},
		{"shop", "shop/web.v1", "shop/web.v1", ""},
		{"shop", "typo", "shop/typo", ""},
		{"sallyport", "web", "default/web", "sallyport"},
		{"sallyport", "web.v1.shop", "shop/web.v1", "sallyport"},
		{"typo", "shop/web.v1", "shop/web.v1", "typo"},
		{"shop", "pod/web.v1", "shop/web.v1", ""},
		{"", "web", "current/web", ""},
		{"", "pod/web", "current/web", ""},
		{"", "web.v1.shop", "shop/web.v1", ""},
		{"", "shop/web.v1", "shop/web.v1", ""},
		{"", "old", "current/old", ""},
	} {
		config := Config{Namespace: c.flag}
		q, err := config.ResolvePodName(t.Context(), cluster, c.name, "current")
		if err != nil || q.Namespace+"/"+q.Pod != c.pod || config.Namespace != c.release {
			t.Errorf("%+v: the pod is %s/%s, and the release is in %q: %v", c, q.Namespace, q.Pod, config.Namespace, err)
		}
	}
}
