package stock

import (
	"context"
	"io"

	"github.com/sallyport/sallyport/e2e/cluster"
)

// CNI is a pod network. Its DaemonSet is named "cni", and its pods have the label app=cni.
type CNI struct {
	// Namespace has its pods.
	Namespace string
	// AddressAnnotations are the Node annotations in which it records the node's address: IPv4, then IPv6.
	AddressAnnotations [2]string

	manifest string // a template among the embedded files
	objects  func(context.Context) (string, error)
	build    func(context.Context, io.Writer) (string, error)
	programs []string
}

// Flannel supports only IPv4 here, because the version of its plugin that package cluster builds has no IPv6.
var Flannel = CNI{
	Namespace:          "kube-flannel",
	AddressAnnotations: [2]string{"flannel.alpha.coreos.com/public-ip"},
	manifest:           "flannel.yaml",
	objects:            func(context.Context) (string, error) { return cluster.FlannelObjects, nil },
	build:              cluster.Flannel("vxlan").Programs,
	programs:           []string{"flanneld", "flannel"},
}

// Calico detects each node's address and prefix length itself.
var Calico = CNI{
	Namespace:          "kube-system",
	AddressAnnotations: [2]string{"projectcalico.org/IPv4Address", "projectcalico.org/IPv6Address"},
	manifest:           "calico.yaml",
	objects:            cluster.CalicoObjects,
	build:              cluster.Calico.Programs,
	programs:           []string{"calico-node", "calico"},
}

func (c *Cluster) installCNI(ctx context.Context) error {
	objects, err := c.Options.CNI.objects(ctx)
	if err != nil {
		return err
	}
	workload, err := c.render(c.Options.CNI.manifest)
	if err != nil {
		return err
	}
	_, err = c.Kubectl(ctx, objects+"\n---\n"+workload, "create", "-f", "-")
	return err
}
