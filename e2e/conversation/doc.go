// Package conversation generates TCP and UDP conversations from a seed, runs them over a network path, and
// compares what the applications at both ends observe on two paths.
//
// One process plays both ends, so each step can wait for an event at the other end. The generator makes only
// conversations that have exactly one result on a direct path, however slow the machine is.
//
// # The differential suite
//
// The tests TestTransparent… in e2e run each conversation directly and through Sallyport. docs/start/developers.md lists
// the intended differences, and any other difference fails the test.
//
// `make test` runs a short fixed list of seeds, and `make test-all AREA=packets` runs 200. That area runs 25 seeds for
// pools, blocks, routed VIPs and cloud VIPs. To choose the seeds, set SALLYPORT_SEEDS to one number or to FIRST-LAST:
//
//	sudo env "PATH=$PATH" SALLYPORT_SEEDS=17 go test -run '^TestTransparent' ./e2e
package conversation
