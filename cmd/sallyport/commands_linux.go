package main

import "github.com/spf13/cobra"

// linuxCommands are the commands that run on nodes and in containers. The kubectl plugin for other systems lacks them.
func linuxCommands() []*cobra.Command {
	return []*cobra.Command{gatewayCommand(), agentCommand(), cleanupCommand(), uninstallCommand(), allowlistCommand(), proxyCommand(), birdCommand()}
}
