// Package aws moves an Elastic IP to this host's anchor: the private address that AWS maps it to.
//
// It uses the SDK's credentials and signer, but not its EC2 client, which takes minutes to compile.
package aws
