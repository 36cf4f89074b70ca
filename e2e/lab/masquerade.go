package lab

import (
	"net/netip"
	"strings"
)

// masqueradeTable is an nft-native CNI's, at the priority such CNIs use (srcnat, 100).
const masqueradeTable = `table %[1]s cni {
	chain postrouting {
		type nat hook postrouting priority srcnat
		%[1]s saddr %[2]s %[1]s daddr != %[2]s masquerade
	}
}
`

// Masquerade makes the CNI's masquerade on node j as the options say.
func (l *Lab) Masquerade(j int) error { return l.masquerade(j, "-A", masqueradeTable) }

// Unmasquerade takes it away.
func (l *Lab) Unmasquerade(j int) error { return l.masquerade(j, "-D", "delete table %[1]s cni\n") }

func (l *Lab) masquerade(j int, action, script string) error {
	n, err := l.machine(NodeName(j))
	if err != nil {
		return err
	}
	switch way := l.Options.Masquerade; way {
	case NoMasquerade:
		return nil
	case MasqueradeNft:
		both := ""
		for family, pods := range map[string]netip.Prefix{"ip": podNet, "ip6": TwinRange(podNet)} {
			both += strings.NewReplacer("%[1]s", family, "%[2]s", pods.String()).Replace(script)
		}
		return n.nft(both)
	default:
		six := strings.Replace(string(way), "iptables", "ip6tables", 1)
		for command, pods := range map[string]netip.Prefix{string(way): podNet, six: TwinRange(podNet)} {
			if _, err := n.Run(command, "-w", "-t", "nat", action, "POSTROUTING",
				"-s", pods.String(), "!", "-d", pods.String(), "-j", "MASQUERADE"); err != nil {
				return err
			}
		}
		return nil
	}
}

// nft carries out a script, all of it or nothing.
func (m *machine) nft(script string) error {
	_, err := m.Feed(script, "nft", "-f", "-")
	return err
}
