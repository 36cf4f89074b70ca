//go:build linux

package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/sallyport/sallyport/cmd/sallyport/uninstall"
)

func uninstallCommand() *cobra.Command {
	var cfg uninstall.Config
	var kubeconfig string
	cmd := &cobra.Command{
		Use:   "uninstall",
		Short: "Remove gateways and agents from a cluster, and wait until every node is clean",
		Long: `The chart runs this command as a hook of "helm uninstall". It deletes the gateways'
StatefulSet and the agents' DaemonSet, and waits until the cleanup DaemonSet's pods are
ready on every node. Nodes that are not ready are reported and skipped. The exit status
is 1 if any other node is not clean in time.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := logger(cmd)
			if err != nil {
				return err
			}
			required := map[string]string{"namespace": cfg.Namespace, "gateway": cfg.Gateway, "agent": cfg.Agent, "cleanup": cfg.Cleanup}
			for flag, value := range required {
				if value == "" {
					err = errors.Join(err, fmt.Errorf("--%s is missing: give the name as in the release", flag))
				}
			}
			if err != nil {
				return err
			}
			api := rest.InClusterConfig
			if kubeconfig != "" {
				api = func() (*rest.Config, error) { return clientcmd.BuildConfigFromFlags("", kubeconfig) }
			}
			config, err := api()
			if err != nil {
				return fmt.Errorf("load the API server's client configuration: %w", err)
			}
			config.UserAgent = "sallyport-uninstall/" + version()
			u, err := uninstall.New(config, cfg, log)
			if err != nil {
				return err
			}
			return u.Run(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.StringVar(&cfg.Namespace, "namespace", "", "namespace of the release")
	f.StringVar(&cfg.Gateway, "gateway", "", "StatefulSet of the gateways")
	f.StringVar(&cfg.Agent, "agent", "", "DaemonSet of the agents")
	f.StringVar(&cfg.Cleanup, "cleanup", "", "DaemonSet whose pods clean a node before they are ready")
	f.StringSliceVar(&cfg.PolicyBindings, "policy-binding", nil, "admission policy bindings to delete first")
	f.StringVar(&cfg.OutsideBinding, "outside-binding", "", "ClusterRoleBinding of the outside gateways, to delete first")
	f.StringVar(&cfg.StartupTaint, "startup-taint", "", "key of a taint to remove from all nodes")
	f.BoolVar(&cfg.ReleaseNodes, "release-nodes", false,
		"free the nodes that wait for their agent, and remove the agents' annotation from the clean nodes")
	f.DurationVar(&cfg.Timeout, "timeout", 4*time.Minute, "timeout for cleaning all nodes")
	f.DurationVar(&cfg.AbsentAfter, "absent-after", 45*time.Second, "how long to wait for a node that is not ready")
	f.StringVar(&kubeconfig, "kubeconfig", "", "kubeconfig file; default: the pod's service account")
	return cmd
}
