// Package conntrack dumps the kernel's connection-tracking table, listens to its events, and creates, updates and
// deletes entries, over nfnetlink (include/uapi/linux/netfilter/nfnetlink_conntrack.h).
//
// # Dumps
//
// During a dump, the kernel walks a hash table that all network namespaces share, and blocks a CPU until it has filled one read
// buffer. The entries that it skips fill nothing: those of other namespaces, and those that the dump's filter rejects. Walking an
// empty table takes up to 9 ms. Skipping 250,000 entries takes 100 ms, which is long enough for the holder to miss its heartbeats
// and lose the VIP. Netlink has no cursor by which to read only a part.
//
// This package therefore reads into a small buffer, because each full buffer frees the CPU. If the host has 10,000 entries or more,
// or the process has real-time priority, a dump may first insert "milestones" (milestones.go). These are temporary dummy entries that
// match the dump's filter, and so fill the buffer at short intervals. Milestones have limits:
//   - Other software receives conntrack events for them. A dump waits up to 200 ms for such listeners to catch up. A listener that is
//     slower still may lose events.
//   - A nearly full table gets no milestones, and is read without a filter.
//   - If /sys/kernel/slab is unreadable, other namespaces' entries do not count towards the 10,000.
//
// Callers avoid dumps. A gateway's only periodic dump is its count of connections. An agent follows the events of its selected
// pods' new connections, and looks up known entries. It dumps when pods or destinations change. It dumps periodically only while
// events may be missing, while it has a problem to report, or for the timeouts of very many connections. The count and the
// timeouts need no dump while all connections are idle (Lull).
package conntrack
