package cluster

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/e2e/debian"
)

// calicoBGPScript runs confd with Calico's templates, and BIRD with the result. The nodes share /etc, so the files move to /run.
const calicoBGPScript = `cp -r "$TEMPLATES" /run/confd
mkdir -p /run/confd/config
rm /run/confd/conf.d/bird6*
sed -i -e 's,/etc/calico/confd,/run/confd,' -e 's,sv hup bird,kill -HUP $(cat /run/confd/bird.pid),' /run/confd/conf.d/*
until [ -e /var/lib/calico/nodename ]; do sleep 1; done
(while true; do calico-node -confd -confd-confdir /run/confd; sleep 1; done &)
while true; do bird -d -c /run/confd/config/bird.cfg -s /run/confd/bird.ctl -P /run/confd/bird.pid; sleep 1; done
`

// CalicoWithBGP returns Calico with its BGP speaker. Pods still use VXLAN. Debian's BIRD 1.6 stands in for Calico's
// fork of it, which is published only in images.
func CalicoWithBGP(ctx context.Context) (*CNI, error) {
	bird, err := debian.BIRD1(ctx)
	if err != nil {
		return nil, err
	}
	source, err := calicoModule.source(ctx, calicoPath)
	if err != nil {
		return nil, err
	}
	cni := *Calico
	cni.Name = "Calico with BGP"
	cni.Daemons = func(c *Cluster, j int, programs string) []Daemon {
		node := Calico.Daemons(c, j, programs)[0]
		replace := strings.NewReplacer("BACKEND=vxlan", "BACKEND=bird", "PATH="+programs, "PATH="+programs+":"+filepath.Dir(bird))
		for i, word := range node.Command {
			node.Command[i] = replace.Replace(word)
		}
		env := node.Command[:slices.Index(node.Command, "bash")]
		return []Daemon{node, {"calico-bgp", slices.Concat(env, []string{"TEMPLATES=" + source + "/confd/etc/calico/confd", "bash", "-c", oneLine(calicoBGPScript)})}}
	}
	return &cni, nil
}
