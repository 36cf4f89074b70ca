package cluster

// DrawSnapshot is for the tests that import package podstore.
var DrawSnapshot = drawSnapshot
