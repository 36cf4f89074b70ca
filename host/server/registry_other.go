//go:build !linux

package server

// notRealTime calls do directly. The Linux version first leaves real-time scheduling, which Sallyport uses on no other system.
func notRealTime(do func()) { do() }
