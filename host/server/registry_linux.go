package server

import "github.com/sallyport/sallyport/internal/priority"

func notRealTime(do func()) { priority.NotRealTime(do) }
