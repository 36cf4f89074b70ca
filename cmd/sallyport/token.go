package main

import (
	"github.com/spf13/cobra"

	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/server"
)

// withToken adds --http-token-file to a command that queries agents and gateways over HTTP. The command's context then carries
// the token that they require from other hosts.
func withToken(cmd *cobra.Command) *cobra.Command {
	file := cmd.Flags().String("http-token-file", "", "file with the token for an --http address on another host")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *file != "" {
			token, err := server.ReadToken(*file)
			if err != nil {
				return err
			}
			cmd.SetContext(survey.WithToken(cmd.Context(), token))
		}
		return run(cmd, args)
	}
	return cmd
}
