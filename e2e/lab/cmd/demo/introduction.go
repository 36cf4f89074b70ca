package main

import (
	"fmt"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// How long the network takes to follow a new holder.
const (
	routeDelay = 300 * time.Millisecond
	cloudDelay = 2 * time.Second
)

// introduction is what one reads while the lab is built.
func introduction(o lab.Options) string {
	switch {
	case o.Cloud != nil:
		return fmt.Sprintf(story, fmt.Sprintf(subnets, "cloud "), fmt.Sprintf(aboutCloud, cloudDelay), "pings")
	case o.Routed:
		return fmt.Sprintf(story, fmt.Sprintf(subnets, "router"), fmt.Sprintf(aboutRoutes, routeDelay), "pings")
	}
	return fmt.Sprintf(story, segment, "", "ARP")
}

const segment = `  n1 192.0.2.1           n2 192.0.2.2           n3 192.0.2.3     each with a gateway
         \______________________|______________________/         and an agent
                             router
`

const subnets = `  n1 10.0.1.2            n2 10.0.2.2            n3 10.0.3.2      each with a gateway
        |                       |                      |         and an agent, in a
        +------------------- %s -------------------+         subnet of its own
`

const aboutRoutes = `
The VIP is routed: the router ignores ARP for it, and moves its route to a new holder
after %v, as BGP would. Until then, the gateway that receives the packets relays them.
Only a dead node cannot relay, so a power cut also costs the router's delay.
`

const aboutCloud = `
The cloud maps the VIP 1:1 to a private address of one gateway, and drops every other
gateway's packets. A new holder calls the cloud's API, and the packets follow after %v.
Until then, the gateways relay in both directions. Only a dead node cannot relay, so a
power cut also costs the cloud's delay. The lease is 1 s here.
`

const story = `
Sallyport gives chosen pods one source address, the VIP, towards a partner that
admits nobody else. Replicated gateways hold it; when the holder dies, another does.

  pod-1-1 pod-1-2        pod-2-1 pod-2-2        pod-3-1 pod-3-2
       \   /                  \   /                  \   /
%s                                |
     partner 203.0.113.5: its firewall admits only the VIP, 192.0.2.10
%s
pod-N-1 are selected and must be seen as the VIP, whichever node they are on; pod-N-2
are not. All are network namespaces of this machine, with real packets between them
and the real programs in them. Each client asks by UDP every 5 ms, makes a new TCP
connection every 5 ms, and asks on one TCP connection that stays open.

You will see the holder struck in four ways, and after each a picture of the moment,
10 ms a character (more when it takes longer):

  #  asked then and answered    .  lost    blank: nothing was asked
  o  answered late: TCP sent it again, which takes it 0.2 s on an open connection and
     1 s for a new one, however short the gap was
  1 2 3  the node that was heard to answer %s for the VIP    .  nobody was

`
