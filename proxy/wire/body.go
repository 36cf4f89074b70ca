package wire

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"
)

// framing is the length of a body in bytes, or one of the constants below (RFC 9112, 6.3).
type framing int64

const (
	undeclared framing = -1 // a request has no body; a response ends with its connection
	chunked    framing = -2
)

// maxChunkLineBytes limits the line that gives a chunk's size and extensions.
const maxChunkLineBytes = 4 << 10

// framing returns how a message's body ends. It rejects every framing that two parsers could read differently.
func (fs fields) framing(version string) (framing, error) {
	codings, lengths := fs.list("Transfer-Encoding"), slices.Compact(fs.list("Content-Length"))
	switch {
	case codings != nil && lengths != nil:
		return 0, syntaxError("both Transfer-Encoding and Content-Length are set")
	case codings != nil && version == http10:
		return 0, syntaxError("HTTP/1.0 has no Transfer-Encoding")
	case slices.Equal(codings, []string{"chunked"}):
		return chunked, nil
	case codings != nil:
		return 0, invalid("Transfer-Encoding", strings.Join(codings, ", "))
	case lengths == nil:
		return undeclared, nil
	}
	length, err := strconv.ParseUint(lengths[0], 10, 63)
	if err != nil || len(lengths) > 1 {
		return 0, invalid("Content-Length", strings.Join(lengths, ", "))
	}
	return framing(length), nil
}

// fields returns the header field that declares the framing.
func (f framing) fields() fields {
	switch f {
	case undeclared:
		return nil
	case chunked:
		return fields{{"Transfer-Encoding", "chunked"}}
	}
	return fields{{"Content-Length", strconv.FormatInt(int64(f), 10)}}
}

// stream forwards one direction of an HTTP exchange: the request or the response. It collects small writes, but never holds any
// back while it waits for input.
type stream struct {
	in  *bufio.Reader
	out *bufio.Writer
}

func newStream(to io.Writer, from io.Reader) stream {
	out := bufio.NewWriter(to)
	return stream{bufio.NewReaderSize(flushingReader{from, out}, 16<<10), out}
}

type flushingReader struct {
	from io.Reader
	out  *bufio.Writer
}

func (r flushingReader) Read(p []byte) (int, error) {
	if err := r.out.Flush(); err != nil {
		return 0, err
	}
	return r.from.Read(p)
}

// copy passes n bytes on. It returns io.EOF if the input ends before.
func (s stream) copy(n int64) error {
	for n > 0 {
		if _, err := s.in.Peek(1); err != nil {
			return err
		}
		piece, _ := s.in.Peek(int(min(n, int64(s.in.Buffered()))))
		if _, err := s.out.Write(piece); err != nil {
			return err
		}
		_, _ = s.in.Discard(len(piece))
		n -= int64(len(piece))
	}
	return nil
}

// copyRest passes everything on, and returns io.EOF at a clean end.
func (s stream) copyRest() error { return s.copy(math.MaxInt64) }

// copyChunks forwards a chunked body (RFC 9112, 7.1). It writes new chunk headers without extensions. If decode is true, it
// writes only the data, without chunk headers and trailers. It returns io.EOF if the input ends before the body is complete.
func (s stream) copyChunks(decode bool) error {
	var frame io.Writer = s.out
	if decode {
		frame = io.Discard
	}
	for {
		size, err := s.chunkSize()
		if err != nil {
			return err
		}
		if size == 0 {
			// With false, fields rejects malformed trailers instead of repairing them.
			trailers, err := (&lineReader{s.in, maxRequestBytes}).fields(false)
			if err != nil {
				return err
			}
			return writeHead(frame, "0", trailers.without(hopByHop...).without("host"))
		}
		// The writer keeps an error, and returns it at the next flush.
		_, _ = fmt.Fprintf(frame, "%x\r\n", size)
		if err := s.copy(size); err != nil {
			return err
		}
		// The limit of two bytes makes anything but CRLF a syntax error, which gets the clearer message below.
		if end, err := (&lineReader{s.in, len("\r\n")}).raw(); err != nil && !isSyntax(err) {
			return err
		} else if end != "\r\n" {
			return syntaxError("a chunk does not end with CRLF")
		}
		_, _ = io.WriteString(frame, "\r\n")
	}
}

func (s stream) chunkSize() (int64, error) {
	line, err := (&lineReader{s.in, maxChunkLineBytes}).raw()
	if errors.Is(err, errTooLong) {
		return 0, syntaxError(fmt.Sprintf("a chunk's size line has more than %d KiB", maxChunkLineBytes>>10))
	}
	if err != nil {
		return 0, err
	}
	// A bare LF stays in the line, and makes it invalid.
	digits, extensions, _ := strings.Cut(strings.TrimSuffix(line, "\r\n"), ";")
	size, err := strconv.ParseUint(strings.TrimRight(digits, " \t"), 16, 63)
	if err != nil || !httpguts.ValidHeaderFieldValue(extensions) {
		return 0, syntaxError("a chunk's size line is invalid")
	}
	return int64(size), nil
}

// end flushes the output. The end of the input is no error: the caller passes it on as a half-close.
func (s stream) end(err error) error {
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return errors.Join(err, s.out.Flush())
}
