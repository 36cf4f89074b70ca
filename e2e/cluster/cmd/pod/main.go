// Pod is the program of the tests' pods. Its first argument selects a role. "pause" holds a pod's namespaces. "client"
// connects to the partner, and reports the results over HTTP. "partner" is that partner. "web" answers callbacks. "call
// PARTNER SOURCE" fails unless the partner sees that source address.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/cluster/traffic"
	"github.com/sallyport/sallyport/e2e/lab"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("pod: say pause, client, partner or web")
	}
	switch os.Args[1] {
	case "pause":
		pause()
	case "client":
		if err := client(os.Args[2:]); err != nil {
			log.Fatal("pod: ", err)
		}
	case "call":
		if got := lab.Here().Connect(lab.HerePod, netip.MustParseAddr(os.Args[2])); got.Source.Addr().String() != os.Args[3] {
			log.Fatalf("pod: seen as %s: %v", got.Source, got.Err)
		}
	case "partner":
		log.Fatal("pod: ", partner())
	case "web":
		log.Fatal("pod: ", web())
	default:
		log.Fatalf("pod: %s is unknown, say pause, client, partner or web", os.Args[1])
	}
}

// partner tells whoever connects what he is seen as. It runs outside of a cluster that
// has no lab around it.
func partner() error {
	l, err := net.Listen("tcp4", fmt.Sprintf(":%d", lab.TCPPort))
	if err != nil {
		return err
	}
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		_, _ = fmt.Fprintln(c, c.RemoteAddr())
		_ = c.Close()
	}
}

// web tells whoever calls what he is seen as: by TCP, where it then repeats what it hears, and
// by HTTP with its own name, and whom a proxy before it has seen.
func web() error {
	l, err := net.Listen("tcp", fmt.Sprintf(":%d", lab.TCPPort))
	if err != nil {
		return err
	}
	name, err := os.Hostname()
	if err != nil {
		return fmt.Errorf("find the pod's name: %w", err)
	}
	go func() {
		server := &http.Server{Addr: fmt.Sprintf(":%d", lab.HTTPPort), ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			from, _ := netip.ParseAddrPort(r.RemoteAddr)
			_ = json.NewEncoder(w).Encode(traffic.Call{Pod: name, From: from.Addr().Unmap(), For: r.Header.Get("X-Forwarded-For")})
		})}
		log.Fatal("pod: ", server.ListenAndServe())
	}()
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer c.Close()
			if _, err := fmt.Fprintln(c, c.RemoteAddr()); err == nil {
				_, _ = io.Copy(c, c)
			}
		}()
	}
}

// pause reaps what a pod's dead leave to its first process.
func pause() {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, unix.SIGINT, unix.SIGTERM, unix.SIGCHLD)
	for s := range signals {
		if s != unix.SIGCHLD {
			return
		}
		for {
			if pid, err := unix.Wait4(-1, nil, unix.WNOHANG, nil); pid <= 0 || err != nil {
				break
			}
		}
	}
}

// client connects to the partner before it does anything else, then keeps up what it
// was told to, each at its pace.
func client(args []string) error {
	flags := flag.NewFlagSet("client", flag.ExitOnError)
	to := flags.String("to", "", "address of the partner")
	echo := flags.Duration("echo", 0, "pace of datagrams that the partner echoes, 0 for none")
	connects := flags.Duration("connects", 0, "pace of new connections, 0 for none")
	stream := flags.Duration("stream", 0, "pace of questions on one connection that lives on, 0 for none")
	if err := flags.Parse(args); err != nil {
		return err
	}
	partner, err := netip.ParseAddr(*to)
	if err != nil {
		return fmt.Errorf("--to: %w", err)
	}
	here := lab.Here()
	first := here.Connect(lab.HerePod, partner)
	text, _ := json.Marshal(first)
	fmt.Printf("first %s\n", text)

	name, err := os.Hostname()
	if err != nil {
		return fmt.Errorf("find the pod's name: %w", err)
	}
	c := &traffic.Client{Pod: name, First: first}
	if err := c.Start(here, partner, *echo, *connects, *stream); err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /report", func(w http.ResponseWriter, r *http.Request) {
		since, _ := time.Parse(time.RFC3339Nano, r.URL.Query().Get("since"))
		_ = json.NewEncoder(w).Encode(c.Report(since))
	})
	server := &http.Server{Addr: fmt.Sprintf(":%d", traffic.Port), Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	term := make(chan os.Signal, 1)
	signal.Notify(term, unix.SIGINT, unix.SIGTERM)
	go func() {
		<-term
		_ = server.Close()
	}()
	if err := server.ListenAndServe(); err != http.ErrServerClosed {
		return err
	}
	return nil
}
