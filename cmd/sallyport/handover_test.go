package main

import (
	"net"
	"strings"
	"testing"
)

func TestHandoverGivesUpOnAGatewayThatDoesNotRespond(t *testing.T) {
	stopped, err := net.Listen("tcp", "127.0.0.1:0") // the kernel accepts connections for a stopped process too
	if err != nil {
		t.Fatal(err)
	}
	defer stopped.Close()
	cmd := handoverCommand()
	cmd.SilenceErrors = true
	cmd.SilenceUsage = true
	cmd.SetArgs([]string{"--vip", "192.0.2.10", "--http", stopped.Addr().String(), "--timeout", "50ms"})
	if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), "no response within --timeout 50ms") {
		t.Errorf("the error is %v, want the timeout", err)
	}
}
