package main

import (
	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/inspect/survey"
)

// withToken gives a command that queries agents and gateways the flag for their token.
func withToken(cmd *cobra.Command) *cobra.Command {
	file := cmd.Flags().String("http-token-file", "", "file with the token for an --http address on another host")
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		if *file == "" {
			return nil
		}
		token, err := host.ReadToken(*file)
		cmd.SetContext(survey.WithToken(cmd.Context(), token))
		return err
	}
	return cmd
}
