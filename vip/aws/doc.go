// Package aws moves an Elastic IP to the anchor of this host.
//
// It uses the SDK's credentials and signer, but not its EC2 client, which takes minutes to compile.
package aws
