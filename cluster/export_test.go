package cluster

// DrawSnapshot is for the tests that import package roster.
var DrawSnapshot = drawSnapshot
