// Package conntrack dumps the kernel's connection-tracking table, listens to its events, and creates, updates and
// deletes entries, over nfnetlink (include/uapi/linux/netfilter/nfnetlink_conntrack.h).
//
// # Dumps
//
// A dump blocks a CPU until the kernel has filled one buffer. That takes 9 ms in an empty table, and 100 ms if the kernel skips
// 250,000 entries, which is long enough for the holder to miss its heartbeats and lose the VIP. All network namespaces share the
// table, and netlink has no cursor by which to read only a part.
//
// This package therefore reads into a small buffer. From 10,000 entries on the host, or with real-time priority, it may first
// insert milestones: some hundred entries that match the dump's filter, and so fill the buffer at short intervals. Each full
// buffer frees the CPU. Other software sees the milestones' events. A dump waits up to 200 ms for slow listeners to read them. A
// listener that is slower still may lose events. A nearly full table gets no milestones, and is read without a filter. If
// /sys/kernel/slab is unreadable, other namespaces' entries do not count towards the 10,000.
//
// Callers avoid dumps. A gateway's only periodic dump is its count of connections. An agent follows the events of its selected
// pods' new connections, and looks up known entries. It dumps when pods or destinations change. It dumps periodically only while
// events may be missing, or while it has a problem to report.
package conntrack
