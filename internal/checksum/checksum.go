// Package checksum computes the checksum of IP, ICMP, UDP and TCP.
package checksum

// Of returns the Internet checksum of the bytes (RFC 1071).
func Of(b []byte) uint16 {
	var sum uint64
	for i, v := range b {
		sum += uint64(v) << (8 * (1 - i%2)) // a byte at an even index is the high one of its 16-bit word
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
