//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/internal/credential"
	"github.com/sallyport/sallyport/internal/safefile"
)

// longestBGPPassword is TCP_MD5SIG_MAXKEYLEN of include/uapi/linux/tcp.h.
const longestBGPPassword = 80

func birdCommand() *cobra.Command {
	var config, nodeIP, passwordFile, runDir string
	var check bool
	cmd := &cobra.Command{
		Use:   "bird",
		Short: "Start the BGP speaker BIRD in a gateway's pod",
		Long: `The Helm chart runs this command when gateway.bgp has peers. It adds the node's router ID
and the BGP password to a configuration that all gateways share, and then executes "bird".
The configuration can use the password as the constant BGP_PASSWORD.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			socket := filepath.Join(runDir, "bird.ctl")
			if check {
				return checkSessions(cmd.Context(), socket)
			}
			text, err := birdConfig(config, nodeIP, passwordFile, cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			program, err := exec.LookPath("bird")
			if err != nil {
				return fmt.Errorf("%w: use Sallyport's image, or install BIRD 2", err)
			}
			fullConfig := filepath.Join(runDir, "bird.conf")
			if err := os.WriteFile(fullConfig, []byte(text), 0o600); err != nil {
				return fmt.Errorf("--run-dir: %w", err)
			}
			birdArgs := []string{"bird", "-f", "-c", fullConfig, "-s", socket}
			return fmt.Errorf("execute %s: %w", program, syscall.Exec(program, birdArgs, os.Environ()))
		},
	}
	cmd.Flags().StringVar(&config, "config", "", "BIRD configuration without a router ID")
	cmd.Flags().StringVar(&nodeIP, "node-ip", "", "this node's IP address; the router ID is an IPv4 address itself, or a hash of an IPv6 address")
	cmd.Flags().StringVar(&passwordFile, "password-file", "", "file with the TCP MD5 password of the BGP sessions")
	cmd.Flags().StringVar(&runDir, "run-dir", "/run/bird", "directory for the complete configuration and BIRD's control socket")
	cmd.Flags().BoolVar(&check, "check-sessions", false, "start nothing, and fail unless the running BIRD has an established BGP session in each address family")
	return cmd
}

// checkSessions is the sidecar's readiness probe. The chart names each BGP protocol FAMILY_peerN.
func checkSessions(ctx context.Context, socket string) error {
	c, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err != nil {
		return fmt.Errorf("ask BIRD: %w", err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(10 * time.Second))
	if _, err := c.Write([]byte("show protocols\n")); err != nil {
		return fmt.Errorf("ask BIRD: %w", err)
	}
	established := map[string]bool{} // by family
	lines := bufio.NewScanner(c)
	for lines.Scan() && !strings.HasPrefix(lines.Text(), "0000") { // the code that ends a reply
		// A row has the protocol's name and then its type. The first row begins with the reply code 1002.
		if fields := strings.Fields(strings.TrimPrefix(lines.Text(), "1002-")); len(fields) > 1 && fields[1] == "BGP" {
			family, _, _ := strings.Cut(fields[0], "_")
			established[family] = established[family] || slices.Contains(fields, "Established")
		}
	}
	if !strings.HasPrefix(lines.Text(), "0000") {
		return errors.Join(errors.New("ask BIRD: its reply is incomplete"), lines.Err())
	}
	for _, family := range slices.Sorted(maps.Keys(established)) {
		if !established[family] {
			return fmt.Errorf("no BGP session is established for %s: see `birdc show protocols`, and compare gateway.bgp with this node's router", family)
		}
	}
	return nil
}

// birdConfig returns the shared configuration, preceded by the settings of this node.
func birdConfig(config, nodeIP, passwordFile string, warnings io.Writer) (string, error) {
	shared, err := safefile.Read(config, 1<<20)
	if err != nil {
		return "", fmt.Errorf("--config: %w", err)
	}
	id, err := parseNodeIP(nodeIP)
	if err != nil {
		return "", fmt.Errorf("--node-ip %s: not an IP address", nodeIP)
	}
	if !id.Is4() {
		// A router ID has 32 bits, so make one in 10.0.0.0/8 from a hash of the IPv6 address.
		sum := crc32.ChecksumIEEE(id.AsSlice())
		id = netip.AddrFrom4([4]byte{10, byte(sum >> 16), byte(sum >> 8), byte(sum)})
	}
	text := fmt.Sprintf("router id %s;\n", id)
	if passwordFile != "" {
		password, err := readBGPPassword(passwordFile)
		if err != nil {
			return "", fmt.Errorf("--password-file: %w", err)
		}
		if password != credential.Token(password) { // Token trims spaces
			fmt.Fprintln(warnings, "warning: --password-file: the password begins or ends with a space: remove the space unless the router's password has it too")
		}
		text += `define BGP_PASSWORD = "` + password + "\";\n"
	}
	return text + string(shared), nil
}

// readBGPPassword returns a password that can stand between quotes in BIRD's configuration, which has no escapes.
// Its errors do not quote the password.
func readBGPPassword(file string) (string, error) {
	text, err := safefile.Read(file, 4<<10)
	if err != nil {
		return "", err
	}
	password := credential.Password(string(text))
	switch {
	case password == "" || len(password) > longestBGPPassword:
		return "", fmt.Errorf("the password has %d characters: use 1 to %d", len(password), longestBGPPassword)
	case strings.ContainsFunc(password, func(r rune) bool { return r < ' ' || r > '~' || strings.ContainsRune(`"\`, r) }):
		return "", errors.New("the password has a character that BIRD cannot read: use printable ASCII without double quotes and backslashes")
	}
	return password, nil
}
