//go:build !linux

package server

func notRealTime(do func()) { do() }
