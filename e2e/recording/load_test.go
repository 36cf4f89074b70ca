package recording

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/rlimit"
	rtnetlink "github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/netlink"
)

func TestTheKernelAcceptsTheRecording(t *testing.T) {
	if !On() {
		t.Skip("make test-all AREA=kernels")
	}
	counts := map[string]int{}
	for file, r := range readRecording(t, os.Getenv(Variable)) {
		kind, name, load := r.loader()
		t.Run(fmt.Sprintf("%s %s of %s in %s", kind, name, r.Origin, file), func(t *testing.T) {
			must(t, load(t))
			counts[kind]++
		})
	}
	if fmt.Println("loaded:", counts); len(counts) < 3 {
		t.Error("the kernel has not loaded tables, routing and programs")
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// readRecording returns the records by the names of their files.
func readRecording(t *testing.T, dir string) map[string]record {
	files, err := os.ReadDir(dir)
	must(t, err)
	all := map[string]record{}
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join(dir, file.Name()))
		must(t, err)
		var r record
		must(t, json.Unmarshal(text, &r))
		all[file.Name()] = r
	}
	return all
}

func (r record) loader() (kind, name string, load func(*testing.T) error) {
	switch {
	case r.Table != nil:
		return "table", r.Table.Name, r.Table.load
	case r.Routing != nil:
		return "routing", fmt.Sprint(len(r.Routing.Messages)), r.Routing.load
	}
	return "program", r.Program.Name, r.Program.load
}

// kernelBefore goes by the version number, which tells the features of Debian's kernels.
func kernelBefore(t *testing.T, major, minor int) bool {
	var u unix.Utsname
	must(t, unix.Uname(&u))
	var a, b int
	_, err := fmt.Sscanf(unix.ByteSliceToString(u.Release[:]), "%d.%d", &a, &b)
	must(t, err)
	return a < major || (a == major && b < minor)
}

// addLink makes an interface for an object to refer to, unless there is one. The index 0 means any.
func addLink(t *testing.T, name string, index int) {
	err := rtnetlink.LinkAdd(&rtnetlink.Bridge{LinkAttrs: rtnetlink.LinkAttrs{Name: name, Index: index, Flags: net.FlagUp}})
	if !errors.Is(err, unix.EEXIST) {
		must(t, err)
	}
}

// load creates the table in a new network namespace.
func (tb *table) load(t *testing.T) error {
	netns.Test(t)
	messages := withShortElementLists(tb.Messages)
	if tb.Family == unix.NFPROTO_NETDEV && kernelBefore(t, 5, 16) {
		messages = withoutEgressChains(messages)
	}
	delimiter := func(kind uint16) message {
		return message{Type: kind, Header: []byte{0, 0, 0, unix.NFNL_SUBSYS_NFTABLES}}
	}
	var batch netlink.Request
	delimiter(unix.NFNL_MSG_BATCH_BEGIN).appendTo(&batch, 0, 0)
	for i, m := range messages {
		if m.Type == nftablesType|unix.NFT_MSG_NEWCHAIN {
			if device := parse(m.Attributes.get(unix.NFTA_CHAIN_HOOK)).text(unix.NFTA_HOOK_DEV); device != "" {
				addLink(t, device, 0)
			}
		}
		m.appendTo(&batch, unix.NLM_F_APPEND, uint32(i+1))
	}
	delimiter(unix.NFNL_MSG_BATCH_END).appendTo(&batch, 0, 0)
	return send(t, unix.NETLINK_NETFILTER, &batch, messages)
}

// withShortElementLists splits the lists of set elements, because an attribute has less than 64 KiB.
func withShortElementLists(all []message) (split []message) {
	for _, m := range all {
		if m.Type != nftablesType|unix.NFT_MSG_NEWSETELEM {
			split = append(split, m)
			continue
		}
		const list = unix.NFTA_SET_ELEM_LIST_ELEMENTS
		for some := range slices.Chunk(parse(m.Attributes.get(list)), 100) {
			split = append(split, message{m.Type, m.Header, append(m.Attributes.without(list), attribute{list, some.bytes()})})
		}
	}
	return split
}

// withoutEgressChains leaves out the chains at the hook that came with Linux 5.16, as docs/reference/compatibility.md allows.
func withoutEgressChains(all []message) []message {
	egress := map[string]bool{}
	return slices.DeleteFunc(slices.Clone(all), func(m message) bool {
		switch m.Type &^ nftablesType {
		case unix.NFT_MSG_NEWCHAIN:
			name := m.Attributes.text(unix.NFTA_CHAIN_NAME)
			egress[name] = parse(m.Attributes.get(unix.NFTA_CHAIN_HOOK)).number(unix.NFTA_HOOK_HOOKNUM) == unix.NF_NETDEV_EGRESS
			return egress[name]
		case unix.NFT_MSG_NEWRULE:
			return egress[m.Attributes.text(unix.NFTA_RULE_CHAIN)]
		}
		return false
	})
}

// send returns the kernel's first refusal. The messages are numbered from 1.
func send(t *testing.T, protocol int, r *netlink.Request, messages []message) error {
	s, err := netlink.Open(netlink.Config{Protocol: protocol})
	must(t, err)
	defer s.Close()
	must(t, s.Send(r.Bytes()))
	for {
		err := s.ReceiveQueued(func(h netlink.Header, body []byte) error {
			refusal := netlink.ParseError(h, body)
			if refusal != nil && h.Seq > 0 {
				return fmt.Errorf("the kernel refuses %s: %w", messages[h.Seq-1].describe(), refusal)
			}
			return refusal
		})
		switch {
		case errors.Is(err, netlink.ErrNothingQueued):
			return nil
		case err != nil && !errors.Is(err, unix.ENOBUFS): // after an overflow, the first refusals are still queued
			return err
		}
	}
}

func (m message) describe() string {
	if m.Type != nftablesType|unix.NFT_MSG_NEWRULE {
		return fmt.Sprintf("the message %#x %x %q", m.Type, m.Header, m.Attributes.bytes())
	}
	text := "a rule of chain " + m.Attributes.text(unix.NFTA_RULE_CHAIN)
	for _, e := range parse(m.Attributes.get(unix.NFTA_RULE_EXPRESSIONS)) {
		text += " [" + expressionShape(parse(e.Value)) + "]"
	}
	return text
}

// load creates the routes and ip rules in a new network namespace. Two of them may be of different nodes, and then conflict.
func (r *routing) load(t *testing.T) error {
	netns.Test(t)
	var all netlink.Request
	for i, m := range r.Messages {
		if m.Type == unix.RTM_NEWROUTE {
			prepareRoute(t, m)
		}
		m.appendTo(&all, unix.NLM_F_APPEND, uint32(i+1))
	}
	return send(t, unix.NETLINK_ROUTE, &all, r.Messages)
}

// prepareRoute gives the namespace the route's source address and its interfaces, with every next hop on the link.
func prepareRoute(t *testing.T, m message) {
	var indexes []int
	if oif := m.Attributes.get(unix.RTA_OIF); oif != nil {
		indexes = append(indexes, int(binary.NativeEndian.Uint32(oif)))
	}
	for hops := m.Attributes.get(unix.RTA_MULTIPATH); len(hops) > 0; hops = hops[binary.NativeEndian.Uint16(hops):] {
		hops[2] &= unix.RTNH_F_ONLINK // struct rtnexthop: length, flags, weight, interface
		indexes = append(indexes, int(binary.NativeEndian.Uint32(hops[4:])))
	}
	const lo = 1
	for _, index := range slices.DeleteFunc(indexes, func(index int) bool { return index == lo }) {
		addLink(t, fmt.Sprint("link", index), index)
		for _, everywhere := range []string{"0.0.0.0/0", "::/0"} {
			_, dst, _ := net.ParseCIDR(everywhere)
			must(t, rtnetlink.RouteReplace(&rtnetlink.Route{Dst: dst, LinkIndex: index, Priority: index, Scope: rtnetlink.SCOPE_LINK}))
		}
	}
	if source := m.Attributes.get(unix.RTA_PREFSRC); source != nil {
		addr := &rtnetlink.Addr{IPNet: &net.IPNet{IP: source, Mask: net.CIDRMask(8*len(source), 8*len(source))}, Flags: unix.IFA_F_NODAD}
		must(t, rtnetlink.AddrReplace(&rtnetlink.Device{LinkAttrs: rtnetlink.LinkAttrs{Index: lo, Name: "lo"}}, addr))
	}
}

// needLinux61 are the packages whose programs no older kernel gets.
var needLinux61 = []string{"host/fastpath/tcx", "datapath/bpf/sockops"}

// objectFiles are the committed BPF objects, by their paths in the repository.
var objectFiles = sync.OnceValues(func() (map[string]*ebpf.CollectionSpec, error) {
	all := map[string]*ebpf.CollectionSpec{}
	var errs []error
	for _, top := range []string{"datapath", "host"} {
		errs = append(errs, fs.WalkDir(os.DirFS("../.."), top, func(path string, _ fs.DirEntry, err error) error {
			if err == nil && strings.HasSuffix(path, "_bpfel.o") {
				all[path], err = ebpf.LoadCollectionSpec("../../" + path)
			}
			return err
		}))
	}
	return all, errors.Join(errs...)
})

// load has the verifier judge the program, with the chart's capabilities.
func (p *program) load(t *testing.T) error {
	files, err := objectFiles()
	must(t, err)
	for path, file := range files {
		constants := file.Maps[constantsSection] // its size tells two files apart that have programs of one name
		if file.Programs[p.Name] == nil || (p.Constants != nil && (constants == nil || int(constants.ValueSize) != len(p.Constants))) {
			continue
		}
		if slices.Contains(needLinux61, filepath.Dir(path)) && kernelBefore(t, 6, 1) {
			t.Skip("Sallyport loads it only on newer kernels")
		}
		spec := file.Copy()
		spec.Programs = map[string]*ebpf.ProgramSpec{p.Name: spec.Programs[p.Name]}
		for _, m := range spec.Maps {
			if m.Pinning = ebpf.PinNone; m.Type == ebpf.Hash || m.Type == ebpf.LRUHash || m.Type == ebpf.LPMTrie {
				m.MaxEntries = 1
			}
		}
		for _, v := range spec.Variables {
			if p.Constants != nil && v.SectionName == constantsSection {
				must(t, v.Set(p.Constants[v.Offset:][:v.Size()]))
			}
		}
		_ = rlimit.RemoveMemlock() // only Linux 5.10 needs it
		runtime.LockOSThread()     // for good: the thread ends with the test
		must(t, ethernet.ConfineThread())
		loaded, err := ebpf.NewCollection(spec)
		if err == nil {
			loaded.Close()
		}
		return err
	}
	t.Skip("it is of another build that ran on the machine, such as the last release")
	return nil
}
