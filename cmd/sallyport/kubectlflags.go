package main

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/spf13/pflag"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/sallyport/sallyport/host/source/kube"
)

// kubectlFlags are the flags by which kubectl finds a cluster and authenticates to it.
type kubectlFlags struct {
	kubeconfig string
	overrides  clientcmd.ConfigOverrides
}

// ofKubectl is the annotation of those flags that have kubectl's own help.
const ofKubectl = "kubectl"

// register adds the flags, except those whose name the command already uses.
func (k *kubectlFlags) register(f *pflag.FlagSet) {
	f.StringVar(&k.kubeconfig, "kubeconfig", "", "kubeconfig file of the cluster to query; default: the same as kubectl's")
	f.StringVar(&k.overrides.CurrentContext, "context", "", "kubeconfig context; default: the current context")
	names := clientcmd.RecommendedConfigOverrideFlags("")
	names.ClusterOverrideFlags.APIServer.ShortName = "s"
	names.ContextOverrideFlags.Namespace.LongName = "" // an empty name adds no flag
	names.AuthOverrideFlags.Username.LongName = ""
	names.AuthOverrideFlags.Password.LongName = ""
	var all pflag.FlagSet
	clientcmd.BindOverrideFlags(&k.overrides, &all, names)
	all.VisitAll(func(flag *pflag.Flag) {
		flag.Annotations = map[string][]string{ofKubectl: nil}
	})
	f.AddFlagSet(&all)
}

func isOfKubectl(f *pflag.Flag) bool {
	_, is := f.Annotations[ofKubectl]
	return is
}

// namesCluster reports whether a flag that selects a cluster was given. given judges Sallyport's own flags. Those of kubectl
// count only on the command line, because a variable such as SALLYPORT_USER may be meant for something else.
func namesCluster(f *pflag.FlagSet, given func(name string) bool) (is bool) {
	f.VisitAll(func(flag *pflag.Flag) {
		own := slices.Contains([]string{"kubeconfig", "context", "namespace", "selector"}, flag.Name)
		isOwnGiven := own && given(flag.Name)
		isKubectlsGiven := isOfKubectl(flag) && onCommandLine(f, flag.Name)
		is = is || isOwnGiven || isKubectlsGiven
	})
	return is
}

// client returns a client for the API server. command names the caller in that server's logs.
func (k *kubectlFlags) client(command string) (*kube.Client, error) {
	userAgent := fmt.Sprintf("sallyport-%s/%s", command, version())
	return kube.ConnectWithOverrides(k.kubeconfig, &k.overrides, userAgent, slog.New(slog.DiscardHandler))
}
