package e2e

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// Each prints the page at http://203.0.113.5:8080/, which is the address of who asks, by a tunnel. PROXY and PORT are
// where the proxy is.
const (
	pythonByHTTP = `
import base64, http.client
c = http.client.HTTPConnection("PROXY", PORT, timeout=30)
c.set_tunnel("203.0.113.5", 8080, {"Proxy-Authorization": "Basic " + base64.b64encode(b"legacy:secret").decode()})
c.request("GET", "/")
print(c.getresponse().read().decode())`
	pythonBySOCKS = `
import socks
s = socks.socksocket()
s.set_proxy(socks.SOCKS5, "PROXY", PORT, True, "legacy", "secret")
s.connect(("203.0.113.5", 8080))
s.sendall(b"GET / HTTP/1.0\r\n\r\n")
print(s.makefile().read())`
	nodeByHTTP = `
require("http").request({host: "PROXY", port: PORT, method: "CONNECT", path: "203.0.113.5:8080",
  headers: {"Proxy-Authorization": "Basic " + Buffer.from("legacy:secret").toString("base64")}}).on("connect", (answer, socket) => {
  socket.pipe(process.stdout); socket.write("GET / HTTP/1.0\r\n\r\n")
}).end()`
	nodeBySOCKS = `
require("socks").SocksClient.createConnection({command: "connect", destination: {host: "203.0.113.5", port: 8080},
  proxy: {host: "PROXY", port: PORT, type: 5, userId: "legacy", password: "secret"}}).then(({socket}) => {
  socket.pipe(process.stdout); socket.write("GET / HTTP/1.0\r\n\r\n")
})`
	java = `
import java.net.*;
class Client {
  public static void main(String[] args) throws Exception {
    Authenticator.setDefault(new Authenticator() {
      protected PasswordAuthentication getPasswordAuthentication() { return new PasswordAuthentication("legacy", "secret".toCharArray()); }
    });
    try (Socket s = new Socket(new Proxy(Proxy.Type.valueOf(args[0]), new InetSocketAddress("PROXY", PORT)))) {
      s.connect(new InetSocketAddress("203.0.113.5", 8080));
      s.getOutputStream().write("GET / HTTP/1.0\r\n\r\n".getBytes());
      s.getInputStream().transferTo(System.out);
    }
  }
}`
)

// Clients and partners of both families, and clients of other languages as far as they are here: nothing is installed
// for it.
func TestAProxyServesWhatIsInUse(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{2}}, families)
	p := w.startProxy(1, "payments", "--forward", "15432=203.0.113.5:8080", "--forward-from", "0.0.0.0/0")
	twin := &lab.Proxy{Addr: netip.AddrPortFrom(lab.Twin(p.Addr.Addr()), p.Addr.Port())}
	for _, at := range []*lab.Proxy{p, twin} {
		for _, protocol := range []string{"http", "socks5"} {
			for _, f := range families {
				w.await(func() error {
					seen, err := w.byProxy(lab.NodeName(2), protocol, at, f.partner)
					if err == nil && seen != f.vip {
						t.Errorf("by %s at %s the partner's %s sees %s", protocol, at.Addr, f.partner, seen)
					}
					return err
				})
			}
		}
	}
	source := filepath.Join(t.TempDir(), "Client.java")
	w.must(os.WriteFile(source, []byte(written(java, p.Addr)), 0o644))
	curl := []string{"curl", "-sS", "--max-time", "60", "http://203.0.113.5:8080/"}
	basic := "-Djdk.http.auth.tunneling.disabledSchemes=" // Java gives no password to an HTTP proxy without
	for _, c := range variants(6, []struct {
		name  string
		needs []string // ends well where the client is here
		args  []string
	}{
		{"curl that knows no proxy", nil, []string{"curl", "-sS", "--max-time", "60", "http://PROXY:15432/"}},
		{"curl by HTTP", nil, append(curl, "--proxytunnel", "--proxy", "http://legacy:secret@"+p.Addr.String())},
		{"curl without a tunnel", nil, append(curl, "--proxy-anyauth", "--proxy", "http://legacy:secret@"+p.Addr.String())},
		{"curl that is asked for its password", nil, append(curl, "--proxytunnel", "--proxy-anyauth", "--proxy", "http://legacy:secret@"+p.Addr.String())},
		{"curl by SOCKS5", nil, append(curl, "--proxy", "socks5h://legacy:secret@"+p.Addr.String())},
		{"Python by HTTP", nil, []string{"/usr/bin/python3", "-c", pythonByHTTP}},
		{"Python by SOCKS5", []string{"/usr/bin/python3", "-c", "import socks"}, []string{"/usr/bin/python3", "-c", pythonBySOCKS}},
		{"Node by HTTP", nil, []string{"node", "-e", nodeByHTTP}},
		{"Node by SOCKS5", []string{"node", "-e", `require("socks")`}, []string{"node", "-e", nodeBySOCKS}},
		{"Java by HTTP", nil, []string{"java", basic, source, "HTTP"}},
		{"Java by SOCKS5", nil, []string{"java", source, "SOCKS"}},
	}) {
		t.Run(c.name, func(t *testing.T) {
			if _, err := exec.LookPath(c.args[0]); err != nil {
				t.Skip(err)
			}
			if c.needs != nil && exec.Command(c.needs[0], c.needs[1:]...).Run() != nil {
				t.Skip("its library is not here")
			}
			for i, arg := range c.args {
				c.args[i] = written(arg, p.Addr)
			}
			out, err := w.Exec(lab.NodeName(2), c.args[0], c.args[1:]...)
			if err != nil || !strings.Contains(out, theVIP.String()+"\n") {
				t.Errorf("%v: %s", err, out)
			}
		})
	}
	w.noLeak()
}

func written(program string, proxy netip.AddrPort) string {
	return strings.NewReplacer("PROXY", proxy.Addr().String(), "PORT", fmt.Sprint(proxy.Port())).Replace(program)
}
