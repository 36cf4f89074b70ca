package survey

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// Executor runs commands in containers.
type Executor interface {
	Exec(ctx context.Context, namespace, pod, container string, command []string, stdout, stderr io.Writer) error
}

// Shell runs sallyport on another host. It is for data that only root may read, such as the audit log, which the HTTP API
// therefore does not serve.
type Shell struct {
	Host    string
	Program string // of a pod: "gateway" or "agent"
	// Args are the arguments with which the pod's gateway or agent was started.
	Args []string
	Exec func(ctx context.Context, command []string, stdout, stderr io.Writer) error
}

// Run runs sallyport with the arguments. An error has the command's own message.
func (s Shell) Run(ctx context.Context, args []string, stdout io.Writer) error {
	var stderr bytes.Buffer
	err := s.Exec(ctx, append([]string{"sallyport"}, args...), stdout, &stderr)
	switch {
	case apierrors.IsForbidden(err):
		return fmt.Errorf("%w: you need RBAC permission to get and create pods/exec", err)
	case err != nil && stderr.Len() > 0:
		return errors.New(strings.Join(strings.Fields(stderr.String()), " "))
	}
	return err
}

// SSHShell returns a Shell that uses ssh. host has the form ssh://[USER@]HOST[:PORT].
func SSHShell(host string) Shell {
	return Shell{Host: host, Exec: func(ctx context.Context, command []string, stdout, stderr io.Writer) error {
		args := []string{"-o", "BatchMode=yes", host}
		for _, word := range command {
			args = append(args, shellQuoted(word))
		}
		cmd := exec.CommandContext(ctx, "ssh", args...)
		cmd.Stdout, cmd.Stderr, cmd.WaitDelay = stdout, stderr, time.Second
		return cmd.Run()
	}}
}

// shellQuoted quotes a word for the login shell, to which ssh passes its arguments.
func shellQuoted(word string) string {
	const harmless = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_=:./"
	if word != "" && strings.Trim(word, harmless) == "" {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// Shells returns a Shell for each gateway and agent pod that has a node.
func Shells(ctx context.Context, c Config, cluster Installation, executor Executor) ([]Shell, error) {
	pods, err := c.pods(ctx, cluster)
	var shells []Shell
	for _, p := range pods {
		program := p.Labels[componentLabel]
		i := slices.IndexFunc(p.Spec.Containers, func(c corev1.Container) bool { return c.Name == program })
		if i < 0 || p.Spec.NodeName == "" {
			continue
		}
		shells = append(shells, Shell{
			Host: p.Spec.NodeName, Program: program, Args: p.Spec.Containers[i].Args,
			Exec: func(ctx context.Context, command []string, stdout, stderr io.Writer) error {
				return executor.Exec(ctx, p.Namespace, p.Name, program, command, stdout, stderr)
			},
		})
	}
	return shells, err
}
