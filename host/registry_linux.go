package host

import "github.com/sallyport/sallyport/host/priority"

func notRealTime(do func()) { priority.NotRealTime(do) }
