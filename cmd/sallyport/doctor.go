package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status/summary"
)

func doctorCommand() *cobra.Command {
	var access clusterAccess
	var addrs, ignored []string
	var output string
	var preflight bool
	var planned preflightFlags
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check every node and gateway for faults and risks, and suggest fixes",
		Long: `Queries agents and gateways, and checks:
  - that their rules are applied, and the problems that they report
  - the holder of each VIP, and conntrack replication
  - versions, clocks and scheduling priority
  - the path MTU to each VIP and back, with pings
  - ARP sysctls, kube-proxy's addresses and host firewalls
  - kernel features, and the size of the conntrack table
docs/troubleshooting.md has an entry for each check.

On a host, it queries the agents and gateways at --http. With --kubeconfig, --context or
--namespace, and as kubectl sallyport doctor, it queries a cluster. That needs RBAC
permissions to list Sallyport's pods and to get and create pods/portforward.

--preflight checks this host before Sallyport is installed: kernel options, sysctls, ports, and
clashes with other software. With --vip, it also checks the VIP's interface, and probes with
ARP or NDP whether the address is free. It needs root, and changes no setting.

The exit status is 0 if no finding is an error, 1 if one is, and 2 if an agent or gateway
did not answer, or --preflight could not examine the host. A host of --http may lack a gateway
if all gateways answer on other hosts. To check only this host's agent, give --http 127.0.0.1:9872.`,
		Example: `  kubectl sallyport doctor
  sallyport doctor --preflight --vip 192.0.2.10`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if output != "text" && output != "json" {
				return incompleteError{fmt.Errorf("--output %s: choose text or json", output)}
			}
			for _, code := range ignored {
				if _, known := cluster.Code(code).Kind(); !known {
					return incompleteError{fmt.Errorf("--ignore %s: no problem has this code: see docs/reference/problems.md", code)}
				}
			}
			var r doctor.Report
			asksCluster := access.selectsCluster(cmd.Flags()) || isKubectlPlugin() && !cmd.Flags().Changed("http")
			switch {
			case preflight && asksCluster:
				return incompleteError{errors.New("--preflight checks only the host that it runs on: run it on each node, with " +
					"kubectl -n kube-system debug node/NAME --profile=sysadmin --image=IMAGE -- sallyport doctor --preflight, and read that pod's log")}
			case preflight:
				var err error
				if r, err = planned.run(cmd, addrs); err != nil {
					return incompleteError{err}
				}
			case asksCluster:
				client, forwarder, err := access.connect("doctor")
				if err == nil {
					r, err = survey.Doctor(cmd.Context(), access.survey, client, forwarder)
				}
				if err != nil {
					return incompleteError{err}
				}
			default:
				r = survey.DoctorAt(cmd.Context(), addrs, access.survey)
				r.Silent = missingResponders(r)
			}
			r.Findings = slices.DeleteFunc(r.Findings, func(f doctor.Finding) bool { return slices.Contains(ignored, string(f.Code)) })
			if output == "json" {
				if err := printJSON(cmd.OutOrStdout(), r); err != nil {
					return incompleteError{err}
				}
			} else {
				printDoctor(reportWriter(cmd.OutOrStdout(), asksCluster && !preflight), r, preflight)
			}
			switch {
			case r.Errors() && r.Hosts > 0:
				return errAlreadyPrinted // exit status 1
			case len(r.Silent) > 0 || r.Hosts == 0:
				return incompleteError{errAlreadyPrinted} // exit status 2: somebody did not answer, or nobody did
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&addrs, "http", []string{"127.0.0.1:9872", "127.0.0.1:9871"}, "agents and gateways to query; ssh://[USER@]HOST[:PORT] queries those of another host")
	f.StringVarP(&output, "output", "o", "text", "text or json")
	f.BoolVar(&preflight, "preflight", false, "check this host before the installation, instead of querying agents and gateways")
	f.StringSliceVar(&ignored, "ignore", nil, "codes of findings to leave out, also from the exit status")
	planned.register(f)
	access.register(f)
	f.IntVar(&access.survey.AtOnce, "at-once", 16, "number of agents and gateways to query in parallel")
	timeout := f.Lookup("timeout") // longer than for status: the checks send pings
	access.survey.Timeout = 30 * time.Second
	timeout.DefValue, timeout.Usage = "30s", "timeout for each agent's or gateway's answer"
	return cmd
}

// missingResponders returns the agents and gateways that did not respond although they should have.
//
// Each ssh://HOST is asked on the agent's and on the gateway's port, but a worker host runs only an agent. Its silent gateway
// port looks the same as a stopped gateway. So a silent gateway port (9871) is left out of the result only if the host's agent
// (9872) has responded, and all gateways have responded elsewhere.
func missingResponders(r doctor.Report) []doctor.Silent {
	answered, replicas := map[string]bool{}, 0
	for _, h := range r.Facts {
		if h.Program == "gateway" {
			answered[h.Name] = true
			for _, v := range h.VIPs {
				replicas = max(replicas, v.Replicas)
			}
		}
	}
	if replicas == 0 || len(answered) < replicas {
		return r.Silent
	}
	return slices.DeleteFunc(slices.Clone(r.Silent), func(s doctor.Silent) bool {
		host, isGateway := strings.CutSuffix(s.Where, " 127.0.0.1:9871")
		isItsGateway := func(other doctor.Silent) bool { return other.Where == host+" 127.0.0.1:9872" }
		return isGateway && !slices.ContainsFunc(r.Silent, isItsGateway)
	})
}

func printDoctor(w io.Writer, r doctor.Report, preflight bool) {
	for _, f := range summary.Diagnoses(r) {
		safePrintf(w, "%-7s  %-11s  %-8s %s%s: %s\n",
			strings.ToUpper(string(f.Severity)), f.Check, cmp.Or(f.Where, "-"), summary.Tag(f.Reason, f.Code), f.Object, f.Found)
		if f.Also != "" {
			safePrintf(w, "%32salso: %s\n", "", f.Also)
		}
		if f.Cure != "" {
			safePrintf(w, "%32sfix:  %s\n", "", f.Cure)
		}
		safePrintf(w, "%32smore: %s\n", "", f.Entry())
	}
	for _, s := range r.Silent {
		safePrintf(w, "SILENT   %s on %s: %s\n", s.Program, cmp.Or(s.Where, "no node"), s.Why)
	}
	switch findings := pluralize(len(r.Findings), "finding"); {
	case !preflight:
		safePrintf(w, "%s; %d agents and gateways answered, %d did not\n", findings, r.Hosts, len(r.Silent))
	case r.Errors():
		safePrintf(w, "%s; this host is not ready for Sallyport\n", findings)
	default:
		safePrintf(w, "%s; nothing keeps Sallyport from running on this host\n", findings)
	}
}
