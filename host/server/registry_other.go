//go:build !linux

package server

// notRealTime only calls do: Sallyport uses real-time scheduling on Linux alone.
func notRealTime(do func()) { do() }
