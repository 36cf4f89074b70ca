package server

import "github.com/sallyport/sallyport/internal/priority"

// notRealTime runs do without real-time scheduling priority. See nonRealTimeCollector.
func notRealTime(do func()) { priority.NotRealTime(do) }
