package stock

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// user types the README's commands in a checkout.
type user struct {
	*world
	dir       string
	namespace string
	// These are parts of the README's commands.
	createNamespace, helm, createRoute string

	works   bool   // the route has been in effect, and bank runs
	printed string // the last output of status
}

// newUser has typed the commands that come before helm. The checkout lasts as long as the test t.
func (w *world) newUser(t *testing.T) *user {
	u := &user{world: w, dir: t.TempDir(), namespace: "sallyport"}
	w.copyCheckout(u.dir, repository)
	commands, _ := w.readme(repository)
	parts := regexp.MustCompile(`(?s)(.*\n)(kubectl create namespace.*\n)(helm [^\n]*)(.*)`).FindStringSubmatch(commands)
	if parts == nil {
		w.t.Fatalf("the README does not create the namespace, and then run helm:\n%s", commands)
	}
	u.createNamespace = parts[2]
	u.helm = parts[3]
	u.createRoute = parts[4]
	u.run(parts[1] + u.createNamespace)
	return u
}

// shell returns the arguments of bash. The PATH is the one that the README sets.
func (u *user) shell(commands string) []string {
	return []string{"-ec", `cd "$0"; PATH=$PWD/bin:$PATH; ` + commands, u.dir}
}

func (u *user) run(commands string) string {
	u.t.Helper()
	return u.administer("bash", u.shell(commands)...)
}

func (u *user) fails(command, text string) {
	u.t.Helper()
	if _, err := u.Administer(u.ctx, "", "bash", u.shell(command)...); err == nil || !strings.Contains(err.Error(), text) {
		u.t.Fatalf("%s: want an error with %q, got %v", command, text, err)
	}
}

// edit changes values.yaml.
func (u *user) edit(from, to string) {
	u.t.Helper()
	u.replaceIn(filepath.Join(u.dir, "values.yaml"), from, to)
}

// labelGateways limits the gateways to labelled nodes, as the tutorial does, and labels all nodes.
func (u *user) labelGateways() {
	u.run("kubectl label node --all egress-gateway=true")
	u.edit("gateway:\n", "gateway:\n  nodeSelector: {egress-gateway: 'true'}\n")
}

func (w *world) replaceIn(file, from, to string) {
	w.t.Helper()
	text, err := os.ReadFile(file)
	w.must(err)
	if !strings.Contains(string(text), from) {
		w.t.Fatalf("%s lacks %q:\n%s", file, from, text)
	}
	w.must(os.WriteFile(file, []byte(strings.ReplaceAll(string(text), from, to)), 0o644))
}

// moveTo changes the namespace in all commands.
func (u *user) moveTo(namespace string) {
	other := strings.NewReplacer("namespace "+u.namespace, "namespace "+namespace)
	u.run("kubectl delete namespace --wait=false " + u.namespace + "\n" + other.Replace(u.createNamespace))
	u.helm = other.Replace(u.helm)
	u.namespace = namespace
}

// install runs helm and the commands after it, and waits for a working installation.
func (u *user) install() {
	u.t.Helper()
	u.run(u.helm + u.createRoute)
	if !u.works {
		u.selected()
		u.deploy(bank)
		u.works = true
	}
	u.healthy()
}

// interruptHelm sends the signal once helm has changed the gateways, and waits for them.
func (u *user) interruptHelm(signal os.Signal) {
	before := u.gatewayUIDs()
	cmd, err := u.Admin("bash", u.shell("exec "+u.helm)...)
	u.must(err)
	u.must(cmd.Start())
	defer func() {
		if cmd.Process.Signal(signal) != nil || cmd.Wait() == nil {
			u.t.Error("helm was not interrupted")
		}
	}()
	u.await(func() error {
		if u.gatewayUIDs() == before {
			return errors.New("helm has not changed a gateway")
		}
		return nil
	})
}

// gatewayUIDs are in the order of the pods' names.
func (u *user) gatewayUIDs() string {
	return u.kubectl("-n", u.namespace, "get", "pods", "-l", "app.kubernetes.io/component=gateway", "-o=jsonpath={.items[*].metadata.uid}")
}

// nodesOfNewGateways returns the nodes on which the next helm command starts gateways first.
func (u *user) nodesOfNewGateways() []int {
	if !u.works {
		return Nodes
	}
	name := u.kubectl("-n", u.namespace, "get", "pod", "sallyport-gateway-2", "-o=jsonpath={.spec.nodeName}")
	return slices.DeleteFunc(slices.Clone(Nodes), func(j int) bool { return lab.NodeName(j) != name })
}

// statusNames waits until the output or the error of status has all the texts. Any white space counts as one space.
func (u *user) statusNames(texts ...string) {
	u.t.Helper()
	u.await(func() error {
		u.printed = u.run("kubectl sallyport status -n " + u.namespace + " 2>&1 || true")
		for _, text := range texts {
			if !strings.Contains(strings.Join(strings.Fields(u.printed), " "), text) {
				return fmt.Errorf("want %q in:\n%s", text, u.printed)
			}
		}
		return nil
	})
	u.t.Log(u.printed)
}

// runPrinted runs the command that matches the pattern in the last output of status.
func (u *user) runPrinted(pattern string) {
	u.t.Helper()
	command := regexp.MustCompile(pattern).FindString(u.printed)
	if command == "" {
		u.t.Fatalf("status prints no command like %s:\n%s", pattern, u.printed)
	}
	u.run(command)
}

func (u *user) closePort(port int, nodes ...int) {
	rules := fmt.Sprintf("table inet site { chain input { type filter hook input priority filter; meta l4proto { tcp, udp } th dport %d drop; }; }", port)
	u.must(onEach(nodes, func(j int) error {
		_, err := u.Run(u.ctx, j, "nft", rules)
		return err
	}))
}

func (u *user) openPorts() { u.onAllNodes("nft add table inet site ; delete table inet site") }

// uninstall checks that only the CRD and the route stay, and that the route is not Ready.
func (u *user) uninstall() {
	u.t.Helper()
	u.remove(bank)
	u.works = false
	u.run("helm uninstall sallyport --namespace " + u.namespace)
	if got := u.kubectl("get", "egressroute", "payments", `-o=jsonpath={.status.holder}{.status.conditions[*].status}`); got != "False False" {
		u.t.Errorf("the route's holder and conditions are %q after the uninstall", got)
	}
	u.flows(shop, u.NodeAddr)
	u.flows(bystander, u.NodeAddr)
	u.noWrongSource()
	for _, j := range Nodes {
		u.await(func() error { return u.clean(j) })
	}
	const kinds = "all,configmaps,secrets,serviceaccounts,pdb,roles,rolebindings,clusterroles,clusterrolebindings,validatingadmissionpolicies,validatingadmissionpolicybindings"
	u.await(func() error {
		objects := u.kubectl("get", kinds, "--all-namespaces", "-o=name") + u.kubectl("get", "nodes", "-o=jsonpath={..taints}{..annotations}")
		if left := ofSallyport.FindAllString(objects, -1); len(left) > 0 {
			return fmt.Errorf("the cluster still has %q", left)
		}
		return nil
	})
}
