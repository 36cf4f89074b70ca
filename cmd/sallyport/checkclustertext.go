package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cluster/preview"
)

// This file prints the answer of "sallyport check --cluster".

// mostListed is how many pods of a group, and how many problems, the text has. JSON has all.
const mostListed = 20

const notPreviewed = "nothing was previewed: correct the manifests first"

// finish prints the answer, and returns the error that gives the exit status.
func (p *previewFlags) finish(cmd *cobra.Command, a previewAnswer) error {
	if p.output == "json" {
		if err := printJSON(cmd.OutOrStdout(), a); err != nil {
			return err
		}
	} else {
		printPreview(reportWriter(cmd.OutOrStdout(), true), a)
		for _, note := range a.Notes {
			safePrintf(cmd.OutOrStdout(), "note: %s\n", note)
		}
	}
	switch {
	case len(a.Problems) > 0:
		return errAlreadyPrinted
	case a.Harmful:
		return errHarmful
	case len(a.UnreadNamespaces) > 0, len(a.FieldManagers) > 0 && !cmd.Flags().Changed("field-manager"):
		return incompleteError{errAlreadyPrinted}
	}
	return nil
}

func printPreview(w io.Writer, a previewAnswer) {
	if a.OnlyNamespaces != nil {
		printWrapped(w, "You may not list all pods. This preview has only those of: %s\n", strings.Join(a.OnlyNamespaces, ", "))
	}
	for _, g := range a.Pods {
		names := strings.Join(g.Pods[:min(len(g.Pods), mostListed)], ", ")
		if len(g.Pods) > mostListed {
			names += ", and more in -o json"
		}
		printWrapped(w, "%s: %s", pluralize(len(g.Pods), "pod"), names)
		printChanges(w, g.Changes)
	}
	if len(a.Exclusive) > 0 {
		fmt.Fprintln(w, "Exclusive routes take these destinations from every pod without a route to them:")
		printChanges(w, a.Exclusive)
	}
	for _, p := range a.Problems[:min(len(a.Problems), mostListed)] {
		safePrintf(w, "problem: %v\n", p)
	}
	if more := len(a.Problems) - mostListed; more > 0 {
		fmt.Fprintf(w, "and %d more in -o json\n", more)
	}
	switch {
	case slices.Contains(a.Notes, notPreviewed):
	case a.Harmful:
		fmt.Fprintln(w, "The change takes a VIP from pods, gives them another one, or blocks them.")
	case len(a.UnreadNamespaces) > 0: // the next line says why there is no verdict
	case len(a.Pods) > 0:
		fmt.Fprintln(w, "No pod loses or changes a VIP, or becomes blocked.")
	default:
		fmt.Fprintln(w, "No pod's connections change.")
	}
	if len(a.UnreadNamespaces) > 0 {
		printWrapped(w, "The preview is incomplete. You need to get these namespaces, and to list their pods: %s",
			strings.Join(a.UnreadNamespaces, ", "))
	}
	if len(a.UnresolvedHosts) > 0 {
		printWrapped(w, "note: a CIDR or another hostname may cover unknown addresses of %s", strings.Join(a.UnresolvedHosts, ", "))
	}
}

func printChanges(w io.Writer, changes []preview.Change) {
	printed := map[string]bool{} // a hostname without addresses is the same in both families
	for _, c := range changes {
		if text := c.String(); !printed[text] {
			printed[text] = true
			safePrintf(w, "  %-9s %s\n", c.Effect, text)
		}
	}
	fmt.Fprintln(w)
}
