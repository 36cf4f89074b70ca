// This program reads a saved view (cached cluster state) from the file in its first argument, and writes it to the second.
// TestThePreviousReleaseOpensTheView compiles it against the source of release 0.7.0, to check that a rollback can read the
// current format. The import path is therefore that release's: there, package savedview is called lastview.
package main

import (
	"log"
	"os"

	"github.com/sallyport/sallyport/cluster/lastview"
)

func main() {
	view, err := lastview.Restore(os.Args[1])
	if err == nil {
		err = lastview.Save(os.Args[2], view)
	}
	if err != nil {
		log.Fatal(err)
	}
}
