package stock

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/witness"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
)

// healthy waits until all traffic flows, and status and doctor have nothing to report. It then checks the sources.
func (w *world) healthy() {
	w.t.Helper()
	w.flows(bank, w.vip)
	w.flows(shop, w.vip)
	w.flows(bystander, w.NodeAddr)
	w.await(w.quiet)
	w.noWrongSource()
	w.seenOnlyAs(shop, w.vip)
	var gaps []time.Duration
	for _, j := range Nodes {
		gaps = append(gaps, w.sinceLastCheck(j, bank).Echo.LongestGap().Length().Round(time.Millisecond))
	}
	w.t.Logf("the longest gaps between replies, by node: %v", gaps)
	w.checked = time.Now()
}

// quiet returns nil if doctor has no finding, and status shows no problem, all processes ready, and all voters.
func (w *world) quiet() error {
	gateways := cmp.Or(w.replicas, len(Nodes))
	said, err := w.plugin("doctor", "-o", "json")
	r, err := lab.Diagnosis([]byte(said), err)
	if err != nil {
		return err
	}
	r.Findings = slices.DeleteFunc(r.Findings, func(f doctor.Finding) bool { return endedAtSelection(f.Object, f.Found) })
	if len(r.Findings) > 0 || len(r.Silent) > 0 || r.Hosts != len(Nodes)+gateways {
		return fmt.Errorf("doctor reports %+v", r)
	}
	if said, err = w.plugin("status", "-o", "json"); err != nil {
		return err
	}
	var o survey.Overview
	if err := json.Unmarshal([]byte(said), &o); err != nil {
		return err
	}
	o.Problems = slices.DeleteFunc(o.Problems, func(p cluster.Problem) bool { return endedAtSelection(p.Object, p.Message) })
	if slices.ContainsFunc(slices.Concat(o.Gateways, o.Agents), func(m survey.Member) bool { return !m.Ready }) {
		return fmt.Errorf("status reports the gateways %+v, and the agents %+v", o.Gateways, o.Agents)
	}
	unsettled := func(v survey.VIP) bool { return v.Holder == "" || len(v.Voters) != gateways }
	if len(o.Problems) > 0 || len(o.VIPs) == 0 || slices.ContainsFunc(o.VIPs, unsettled) {
		return fmt.Errorf("status reports %+v, and the VIPs %+v", o.Problems, o.VIPs)
	}
	return nil
}

// endedAtSelection matches the one report that a correct run can have. If a connection of shop is open at the moment when
// the route first selects its pod, the agent ends it and says so for ten minutes. seenOnlyAs checks shop's later connections.
func endedAtSelection(object cluster.Object, message string) bool {
	return strings.HasPrefix(object.String(), "Pod "+shop.namespace+"/"+shop.name+"-") && strings.Contains(message, "the agent has ended it")
}

// holder waits until the gateway on one of the nodes holds the VIP, and returns that node.
func (w *world) holder(among ...int) (holder int) {
	w.t.Helper()
	w.await(func() error {
		ctx, cancel := context.WithTimeout(w.ctx, 5*time.Second)
		defer cancel()
		for _, holder = range among {
			var s status.Status
			_, body, err := w.Lab.Get(ctx, lab.Gateway, holder, "/status")
			if err == nil && json.Unmarshal(body, &s) == nil && len(s.VIPs) > 0 && s.VIPs[0].Held {
				return nil
			}
		}
		return fmt.Errorf("none of the nodes %v holds the VIP", among)
	})
	return holder
}

// maxPodDelay is how long pods may wait for Sallyport after a boot, once kube-proxy has its rules.
const maxPodDelay = 5 * time.Second

var agentsCgroupFailed = regexp.MustCompile(`cgroups exist and are correctly applied.*sallyport-agent`)

// reboot reboots node j without a drain, and measures how long its pods wait for Sallyport.
func (w *world) reboot(j int) {
	w.t.Helper()
	stalls, err := witness.Start()
	w.must(err)
	defer func() { _ = stalls.Stop() }()
	began := time.Now()
	w.must(w.Reboot(w.ctx, j))
	booted := time.Now()
	runDir, err := w.Path(j, cni.RunDir)
	w.must(err)
	w.must(w.AwaitKubeProxy(w.ctx, j))
	rules := time.Now()
	await.True(w.t, "selected pods may start", func() bool { return cni.PluginConf{RunDir: runDir}.ReadRules().Live })
	opened := time.Now()
	delay := opened.Sub(rules)
	w.t.Logf("%s shut down in %.1f s, kube-proxy had its rules after %.1f s, and pods could start %.1f s later",
		lab.NodeName(j), booted.Sub(began).Seconds(), rules.Sub(booted).Seconds(), delay.Seconds())
	// With cgroup v1, systemd can remove a pod's cgroup while the kubelet creates it. The kubelet tries again 10 s later.
	if journal, _ := w.Run(w.ctx, j, "journalctl", "--since", began.UTC().Format(time.DateTime)+" UTC"); agentsCgroupFailed.MatchString(journal) {
		w.t.Log("the kubelet has failed to create the agent's cgroup, so the delay is not judged")
	} else if delay > maxPodDelay+stalls.Within(rules, opened) {
		w.t.Errorf("Sallyport delayed the pods of %s by %v after kube-proxy had its rules, want at most %v", lab.NodeName(j), delay, maxPodDelay)
	}
}
