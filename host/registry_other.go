//go:build !linux

package host

func notRealTime(do func()) { do() }
