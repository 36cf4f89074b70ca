// This program is compiled with the packages of a release. It restores one view, and saves it as another.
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
