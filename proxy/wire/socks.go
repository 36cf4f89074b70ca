package wire

import (
	"bytes"
	"errors"
	"io"
	"net/netip"

	"github.com/sallyport/sallyport/proxy"
)

// Methods of authentication (RFC 1928, 3).
const (
	noPassword   = 0
	withPassword = 2
	noMethod     = 0xff
)

// Kinds of a target's address, and the only command that is served (RFC 1928, 4).
const (
	isIPv4, isName, isIPv6 = 1, 3, 4
	commandConnect         = 1
)

// addressTypeNotSupported is a reply code (RFC 1928, 6).
const addressTypeNotSupported = 8

// socks reads the three messages of RFC 1928 and 1929. A SOCKS5 reply has no room for text, so only the log has a
// refusal's message.
func (c client) socks(admit Admit) (*ClientRequest, error) {
	user, err := c.socksUser(admit)
	if err != nil {
		return nil, err
	}
	head := make([]byte, 4) // version, command, reserved, kind of address
	if _, err := io.ReadFull(c.in, head); err != nil {
		return nil, err
	}
	refused := func(reason proxy.Reason, format string, args ...any) error {
		why := proxy.Refuse(reason, format, args...)
		return errors.Join(answerSOCKS(c, why), why)
	}
	if head[0] != socksVersion {
		return nil, refused(proxy.Malformed, "the SOCKS5 request has version %d: check the client's proxy settings", head[0])
	}
	if head[1] != commandConnect {
		return nil, refused(proxy.Unsupported, "SOCKS5 command %d is not supported, only CONNECT: UDP and servers need a pod that the route selects", head[1])
	}
	var host string
	switch head[3] {
	case isIPv4, isIPv6:
		size := 4
		if head[3] == isIPv6 {
			size = 16
		}
		addr := make([]byte, size)
		if _, err := io.ReadFull(c.in, addr); err != nil {
			return nil, err
		}
		a, _ := netip.AddrFromSlice(addr)
		host = a.String()
	case isName:
		text, err := c.readField()
		if err != nil {
			return nil, err
		}
		host = string(text)
	default:
		why := proxy.Refuse(proxy.Malformed, "SOCKS5 address type %d is unknown: send an IPv4 address, an IPv6 address or a hostname", head[3])
		return nil, errors.Join(replySOCKS(c, addressTypeNotSupported), why)
	}
	port := make([]byte, 2)
	if _, err := io.ReadFull(c.in, port); err != nil {
		return nil, err
	}
	target, err := proxy.NewTarget(host, uint16(port[0])<<8|uint16(port[1]))
	if err != nil {
		return nil, refused(proxy.Malformed, "%v", err)
	}
	return &ClientRequest{User: user, Target: target, answer: answerSOCKS}, nil
}

// socksUser negotiates authentication and returns the user's name. A proxy that needs no password also accepts clients
// that offer one.
func (c client) socksUser(admit Admit) (string, error) {
	if _, err := c.in.Discard(1); err != nil { // the version
		return "", err
	}
	methods, err := c.readField()
	if err != nil {
		return "", err
	}
	answer := func(b ...byte) error { _, err := c.Write(b); return err }
	if !bytes.Contains(methods, []byte{withPassword}) {
		// Ask whether the proxy accepts a client without a name and password.
		refusal := admit("", "")
		if refusal == nil && !bytes.Contains(methods, []byte{noPassword}) {
			refusal = proxy.Refuse(proxy.Unsupported, "the SOCKS5 client offers no supported authentication method (password, or none): check the client's proxy settings")
		}
		if refusal != nil {
			return "", errors.Join(answer(socksVersion, noMethod), refusal)
		}
		return "", answer(socksVersion, noPassword)
	}
	if err := answer(socksVersion, withPassword); err != nil {
		return "", err
	}
	if _, err := c.in.Discard(1); err != nil { // the version of RFC 1929
		return "", err
	}
	user, err := c.readField()
	if err != nil {
		return "", err
	}
	password, err := c.readField()
	if err != nil {
		return "", err
	}
	// The answer has the version of RFC 1929, which is 1, and a status, which is 0 for success.
	if refusal := admit(string(user), string(password)); refusal != nil {
		return "", errors.Join(answer(1, 1), refusal)
	}
	return string(user), answer(1, 0)
}

// readField reads a length byte, and then that many bytes.
func (c client) readField() ([]byte, error) {
	n, err := c.in.ReadByte()
	if err != nil {
		return nil, err
	}
	text := make([]byte, n)
	_, err = io.ReadFull(c.in, text)
	return text, err
}

func answerSOCKS(w io.Writer, refusal *proxy.Refusal) error {
	if refusal != nil {
		return replySOCKS(w, refusal.Reason.SOCKS())
	}
	return replySOCKS(w, 0)
}

// replySOCKS writes the reply. It leaves the bound address zero: clients have no use for it.
func replySOCKS(w io.Writer, code byte) error {
	_, err := w.Write([]byte{socksVersion, code, 0, isIPv4, 0, 0, 0, 0, 0, 0})
	return err
}
