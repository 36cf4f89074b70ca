// Command sallyport-cloud is the "mover" for AWS and Hetzner Cloud: the program that a gateway runs to make the cloud deliver a
// VIP to its host. It is a separate executable, so that sallyport links no cloud SDK.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/internal/credential"
	"github.com/sallyport/sallyport/internal/escape"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/aws"
	"github.com/sallyport/sallyport/vip/hetzner"
)

// release is set by the linker.
var release = "devel"

// timeout is shorter than the time after which the gateway kills this program, so that the error can say which request hung.
const timeout = 18 * time.Second

const usage = `Usage: sallyport-cloud aws|hetzner [FLAGS] check|move

Has a cloud deliver a VIP to this host. A gateway runs it if started with
--mover 'sallyport-cloud PROVIDER'. Cloud support is experimental.

  check   changes nothing. Exits with 0 if the cloud delivers the VIP here, and 3 if not.
  move    asks the cloud to deliver the VIP here. Exits with 0 once the cloud has accepted.

Both exit with 78 if this host's packets could leave with another address, and 1 after other errors.

Environment:
  VIP             the Elastic IP or Floating IP
  VIP_SOURCE      aws: the anchor, a private address of this host
  VIP_INTERFACE   aws: the interface that has the anchor
  VIP_NODE        hetzner: the name of this server
  VIP_STATE_DIR   where a check saves the IDs that let a move do without reads; optional
  AWS_REGION and the other variables of the AWS SDK, or HCLOUD_TOKEN

Flags:
`

// provider is a cloud's API for one VIP and this host.
type provider interface {
	Lookups() []func(context.Context) error // the read-only requests that find the resource IDs, in order
	IDs() map[string]any                    // pointers to those IDs by name, for caching them as JSON
	Here() bool                             // whether the cloud delivers the VIP to this host
	Move(ctx context.Context) error
	CheckPermission(ctx context.Context) error
	CheckFirewall(ctx context.Context) error
}

var errElsewhere = errors.New("the cloud delivers the VIP to another host, or to none")

func main() {
	err := run(os.Args[1:], os.Stdout)
	if err == nil {
		return
	}
	fmt.Fprintln(os.Stderr, escape.Brief(err.Error(), 2000))
	if errors.Is(err, errElsewhere) {
		os.Exit(vip.ExitElsewhere)
	}
	if _, is := errors.AsType[vip.UnsafeError](err); is {
		os.Exit(vip.ExitUnsafe)
	}
	os.Exit(1)
}

func run(args []string, out io.Writer) error {
	flags := pflag.NewFlagSet("sallyport-cloud", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	server := flags.String("server", "", "hetzner: the name of this server, if it differs from VIP_NODE")
	resolvConf := flags.String("resolv-conf", "", "file whose DNS servers resolve the API's hostname, instead of those in /etc/resolv.conf")
	anyFirewall := flags.Bool("skip-firewall-check", false, "pass the check although the cloud's firewall drops partners' packets after a failover")
	version := flags.Bool("version", false, "print the version")
	switch err := flags.Parse(args); {
	case errors.Is(err, pflag.ErrHelp):
		fmt.Fprint(out, usage, flags.FlagUsages())
		return nil
	case err != nil:
		return fmt.Errorf("%w: see sallyport-cloud --help", err)
	case *version:
		fmt.Fprintln(out, "sallyport-cloud", release)
		return nil
	}
	cloud, verb := flags.Arg(0), vip.Verb(flags.Arg(1))
	isCloud := cloud == "aws" || cloud == "hetzner"
	isVerb := verb == vip.Check || verb == vip.Move
	if flags.NArg() != 2 || !isCloud || !isVerb {
		return fmt.Errorf("arguments %q: give aws or hetzner, and then check or move: see sallyport-cloud --help", flags.Args())
	}
	cleanVariables()
	v, err := fromEnvironment()
	if err == nil && *resolvConf != "" {
		err = useServersOf(*resolvConf)
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var p provider
	name := cmp.Or(*server, os.Getenv("VIP_NODE"))
	switch {
	case cloud == "aws":
		p, err = aws.Open(ctx, v)
	case name == "":
		err = errors.New("VIP_NODE is not set: set it to the name of this server")
	default:
		p, err = hetzner.Open(v, name)
	}
	if err != nil {
		return err
	}
	// readErr is a failed read-only request, after which lookUp has continued with the IDs that the last check cached.
	readErr, err := lookUp(ctx, p, verb, idFile(cloud, name, v))
	if err != nil {
		return err
	}
	if readErr != nil {
		// A standby's check fails, so that a missing permission shows before a failover. A move, or the holder's check, goes
		// on.
		if verb == vip.Check && !p.Here() {
			return readErr
		}
		warn(fmt.Errorf("using the IDs of the last check: %w", readErr))
	}
	if p.Here() { // also for a move: the cloud may bill a repeated one
		return nil
	}
	if verb == vip.Move {
		return p.Move(ctx)
	}
	// Only a host that lacks the address tests its readiness for a failover. On the holder, a failed test would replace exit
	// status 0, by which the gateway learns that the cloud delivers the VIP there.
	if err = p.CheckPermission(ctx); err == nil && !*anyFirewall {
		err = p.CheckFirewall(ctx)
	}
	return cmp.Or(printIfWarning(err), errElsewhere)
}

// printIfWarning prints a vip.Warning, and returns any other error.
func printIfWarning(err error) error {
	if _, is := errors.AsType[vip.Warning](err); !is {
		return err
	}
	warn(err)
	return nil
}

func warn(err error) { fmt.Fprintln(os.Stderr, vip.WarningPrefix+escape.Brief(err.Error(), 2000)) }

// cleanVariables trims whitespace and byte order marks from the SDKs' environment variables, any of which may come from a
// Secret.
func cleanVariables() {
	for _, variable := range os.Environ() {
		if name, value, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") || strings.HasPrefix(name, "HCLOUD_") {
			_ = os.Setenv(name, credential.Token(value)) // the name is valid
		}
	}
}

// fromEnvironment reads the VIP from the variables that the gateway sets. Its Anchor is the private address of this host that
// the cloud maps 1:1 to the VIP, if there is one.
func fromEnvironment() (v vip.VIP, err error) {
	if v.Addr, err = netip.ParseAddr(os.Getenv("VIP")); err != nil {
		return v, fmt.Errorf("VIP=%q: set it to an IP address", os.Getenv("VIP"))
	}
	source, err := netip.ParseAddr(cmp.Or(os.Getenv("VIP_SOURCE"), v.Addr.String()))
	if err != nil {
		return v, fmt.Errorf("VIP_SOURCE=%q: set it to the anchor's IP address", os.Getenv("VIP_SOURCE"))
	}
	if v.Uplink = os.Getenv("VIP_INTERFACE"); source != v.Addr {
		v.Anchor = source
	}
	return v, nil
}
