package kube_test

import (
	"bytes"
	"errors"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
)

// site is a cluster with outside gateways, as its administrator sees it.
type site struct {
	*testing.T
	api *cluster.APIServer
}

// siteFunctions are for a site's scripts. Each script has an empty directory, and its own copy of the kubeconfig.
const siteFunctions = `
	cp "$KUBECONFIG" caller; export KUBECONFIG=$PWD/caller
	set_cluster() { kubectl config set-cluster "$(kubectl config get-clusters | tail -n 1)" "$@" > /dev/null; }
	pack() { "$EXAMPLES/outside-files.sh" gw1 | tar -x; }
	as_host() { sed s,/etc/sallyport/,, kubeconfig > host; kubectl --kubeconfig host get nodes; }
`

func (s site) try(script string, env ...string) (string, error) {
	examples, err := filepath.Abs("../../examples")
	must(s, err)
	cmd := s.api.Shell("bash", "-eo", "pipefail", "-c", siteFunctions+script)
	cmd.Dir = s.TempDir()
	cmd.Env = append(append(cmd.Env, env...), "EXAMPLES="+examples, "URL="+s.api.URL, "CA="+s.api.CAFile)
	out, err := cmd.Output()
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		err = errors.Join(err, errors.New(string(exit.Stderr)))
	}
	return strings.TrimSpace(string(out)), err
}

func (s site) run(script string, env ...string) string {
	s.Helper()
	out, err := s.try(script, env...)
	must(s, err)
	return out
}

func (s site) await(script string, env ...string) {
	s.Helper()
	await.Until(s, func() error {
		_, err := s.try(script, env...)
		return err
	})
}

func (s site) upgrade(args ...string) {
	s.Helper()
	_, err := s.api.Helm(s.Context(), append([]string{"upgrade", "--install", "sallyport", chartFolder, "-n", namespace,
		"--set", "gateway.vips={192.0.2.10},gateway.outside={gw1=192.0.2.1,gw2=192.0.2.2,gw3=192.0.2.3},http.tokenSecret=sallyport-http"}, args...)...)
	must(s, err)
}

func TestTheFilesOfOutsideGateways(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts an API server and controllers: make test-all AREA=cluster")
	}
	api := cluster.TestAPIServer(t)
	controllers := exec.CommandContext(t.Context(), api.Tool(cluster.ControllerManager), "--kubeconfig", api.Kubeconfig, "--leader-elect=false", "--secure-port=0",
		"--root-ca-file", api.CAFile, "--service-account-private-key-file", filepath.Join(filepath.Dir(api.CAFile), "sa.key"),
		"--controllers=serviceaccount-token-controller,root-ca-certificate-publisher-controller")
	must(t, controllers.Start())
	t.Cleanup(func() { controllers.Wait() })
	s := site{t, api}
	s.run("kubectl create namespace sallyport; kubectl -n sallyport create secret generic sallyport-http --from-literal=token=0123456789abcdef0123456789abcdef")
	s.await("kubectl -n sallyport get configmap kube-root-ca.crt")
	for name, test := range map[string]func(site){
		"with a server": site.ignoresTheCaller, "without a server": site.takesOlderValues, "CronJob": site.renewsInAPod, "permanent token": site.givesAPermanentToken,
	} {
		t.Run(name, func(t *testing.T) { test(site{t, api}) })
	}
}

func (s site) ignoresTheCaller() {
	s.upgrade("--set", "gateway.outsideAPI.server="+s.api.URL)
	const files = "pack; as_host; cat env key http-token kubeconfig"
	want := s.run(files)
	if got := s.run(`set_cluster --server "${URL/127.0.0.1/localhost}" --tls-server-name kubernetes --insecure-skip-tls-verify; ` + files); got != want {
		s.Errorf("another caller gets\n%s\nwant\n%s", got, want)
	}
	s.run(`SERVER='https://api.invalid/a, {b}' pack; grep -F 'server: https://api.invalid/a, {b}' kubeconfig`)

	s.upgrade("--set", "gateway.outsideAPI.server="+s.api.URL, "--set-file", "gateway.outsideAPI.ca="+server.CAFile)
	s.run(`pack; sed -n 's/.*certificate-authority-data: //p' kubeconfig | base64 --decode | cmp - "$OTHER"`, "OTHER="+server.CAFile)
}

func (s site) takesOlderValues() {
	s.upgrade("--set", "gateway.outsideAPI=null")
	s.run(`set_cluster --server "${URL/127.0.0.1/localhost}" --tls-server-name kubernetes; SERVER=$URL pack; as_host; grep -F "$URL" kubeconfig`)
	// The script does not take this spelling of 127.0.0.1 for a tunnel.
	s.run(`set_cluster --server "${URL/127.0.0.1/[::ffff:7f00:1]}"; pack; as_host`)
	if got := s.run("pack; echo *"); got != "caller env http-token key token" {
		s.Errorf("a caller with a tunnel must not replace the kubeconfig, but has the files %s", got)
	}
}

// podScript runs the script $JOB with a pod's credentials. Its ssh unpacks into a directory, and finds the first host down.
const podScript = `
	mkdir account; cp "$CA" account/ca.crt; kubectl -n sallyport create token "$ACCOUNT" > account/token
	SERVER=$URL pack; rm token; cp "$EXAMPLES/outside-files.sh" .
	ssh() {
		until [[ $1 == root@* ]]; do shift; done
		[ $1 != root@198.51.100.3 ] && mkdir $1 && host=$1 && shift && "${@/\/etc\/sallyport/$host}"
	}
	export -f ssh
	KUBECONFIG= HOME=$PWD unshare --mount bash -ec '
		mount -t tmpfs none /var/run; mkdir -p /var/run/secrets/kubernetes.io; cp -r account /var/run/secrets/kubernetes.io/serviceaccount
		bash -c "$JOB"' || echo failed
	for host in root@*; do cp $host/token .; as_host; echo $host; done`

func (s site) renewsInAPod() {
	text, err := os.ReadFile("../../examples/outside-renewal.yml")
	must(s, err)
	first, _, _ := bytes.Cut(text, []byte("\n---\n"))
	var job batchv1.CronJob
	must(s, yaml.UnmarshalStrict(first, &job))
	pod := job.Spec.JobTemplate.Spec.Template.Spec
	container := pod.Containers[0]
	at, err := url.Parse(s.api.URL)
	must(s, err)
	s.run(`kubectl apply -f "$EXAMPLES/outside-renewal.yml"`)
	for _, value := range []string{s.api.URL, ""} {
		s.upgrade("--set", "gateway.outsideAPI.server="+value)
		got := s.run(podScript, "ACCOUNT="+pod.ServiceAccountName, "JOB="+container.Command[2], container.Env[0].Name+"="+container.Env[0].Value,
			"KUBERNETES_SERVICE_HOST="+at.Hostname(), "KUBERNETES_SERVICE_PORT="+at.Port())
		if got != "failed\nroot@198.51.100.4\nroot@198.51.100.5" {
			s.Errorf("with the server %q, the job must fail and renew the other two hosts:\n%s", value, got)
		}
	}
}

func (s site) givesAPermanentToken() {
	issue := func() string {
		s.upgrade("--set", "gateway.outsideAPI.permanentToken=true,gateway.outsideAPI.server="+s.api.URL)
		s.await("pack; as_host")
		return s.run("pack; cat token")
	}
	token := issue()
	if issue() != token {
		s.Error("an upgrade has changed the token")
	}
	s.run("kubectl -n sallyport delete serviceaccount sallyport-outside")
	s.await(`[[ $(kubectl --token "$TOKEN" get nodes 2>&1) == *"must be logged in"* ]]`, "TOKEN="+token)
	if issue() == token {
		s.Error("the revoked token is back")
	}
}
