// This program reads a saved view (cached cluster state) from the file in its first argument, and writes it to the second.
// TestThePreviousReleaseOpensTheView compiles it against the source of the last release, to check that a rollback can read
// the current format.
package main

import (
	"log"
	"os"

	"github.com/sallyport/sallyport/cluster/savedview"
)

func main() {
	view, err := savedview.Restore(os.Args[1])
	if err == nil {
		err = savedview.Save(os.Args[2], view)
	}
	if err != nil {
		log.Fatal(err)
	}
}
