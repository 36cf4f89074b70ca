package fastpath

import (
	"fmt"
	"strconv"
)

// Mode is the value of --fast-path, which lets established connections bypass netfilter by means of BPF programs.
type Mode string

// The modes. Auto is like On, but does not report a kernel without support as a problem.
const (
	Auto Mode = "auto"
	On   Mode = "true"
	Off  Mode = "false"
)

// Set accepts auto, and every value of a boolean flag.
func (m *Mode) Set(text string) error {
	if text == string(Auto) {
		*m = Auto
		return nil
	}
	on, err := strconv.ParseBool(text)
	if err != nil {
		return fmt.Errorf("%q: choose %s, %s or %s", text, Auto, On, Off)
	}
	*m = Mode(strconv.FormatBool(on))
	return nil
}

func (m *Mode) String() string { return string(*m) }

// Type returns "bool", because the flag accepts everything that a boolean flag does.
func (m *Mode) Type() string { return "bool" }
