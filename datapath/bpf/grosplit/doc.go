// Package grosplit segments the tunnel packets that GRO has merged, which Linux can receive but not send on. The relays pass
// tunnel packets through lo, where two programs do that. The programs are tc filters, so they outlive the gateway as the
// relays' rules do.
//
// The first program declares the tunnel's headers to be IP options, the kernel segments what now looks like plain TCP,
// and the second program restores the headers. Limiting GRO instead would slow the host's other traffic, and needs a
// live gateway. Decapsulating the packets would lose the outer source, which the holder checks.
package grosplit
