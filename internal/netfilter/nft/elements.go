package nft

import (
	"slices"
	"strings"
)

// element is an element of an nftables set or map, in the kernel's binary encoding: a key and, in a map, its value.
type element struct {
	key
	data string
}

// key is the first and last raw key of an element; the two are equal where the
// element is no range.
type key struct{ first, last string }

func (k key) compare(other key) int {
	if c := strings.Compare(k.first, other.first); c != 0 {
		return c
	}
	return strings.Compare(k.last, other.last)
}

// elements is a list sorted by key, without duplicate keys, so that two lists of thousands can be compared in one walk.
type elements []element

// sortElements sorts the list in place. Of several elements with the same key it keeps the last.
func sortElements(list []element) elements {
	inOrder := func(a, b element) int { return a.compare(b.key) }
	if !slices.IsSortedFunc(list, inOrder) {
		slices.SortStableFunc(list, inOrder)
	}
	kept := list[:0]
	for i, e := range list {
		if i+1 == len(list) || list[i+1].key != e.key {
			kept = append(kept, e)
		}
	}
	return kept
}

// diff returns the elements that are only in have, and those that are only in e. A key whose datum differs is in both.
func (e elements) diff(have elements) (gone, added elements) {
	for len(e) > 0 && len(have) > 0 {
		order := e[0].compare(have[0].key)
		// order > 0: the key of have[0] is not in e. order < 0: the key of e[0] is not in have. 0: both have the key.
		if order >= 0 && (order > 0 || e[0].data != have[0].data) {
			gone = append(gone, have[0])
		}
		if order <= 0 && (order < 0 || e[0].data != have[0].data) {
			added = append(added, e[0])
		}
		if order >= 0 {
			have = have[1:]
		}
		if order <= 0 {
			e = e[1:]
		}
	}
	return append(gone, have...), append(added, e...)
}

// elementEvent is the kernel's event for an element that was added or deleted.
type elementEvent struct {
	element
	gone bool
}

// withEvents returns the elements as they are after the events. It reuses e's memory and sorts the events in place.
func (e elements) withEvents(events []elementEvent) elements {
	slices.SortStableFunc(events, func(a, b elementEvent) int { return a.compare(b.key) })
	// First drop every element whose key has an event. Then add those whose last event is an addition.
	kept, remainingEvents := e[:0], events
	for _, old := range e {
		for len(remainingEvents) > 0 && remainingEvents[0].compare(old.key) < 0 {
			remainingEvents = remainingEvents[1:]
		}
		if len(remainingEvents) == 0 || remainingEvents[0].key != old.key {
			kept = append(kept, old)
		}
	}
	var toAdd elements
	for i, s := range events {
		if last := i+1 == len(events) || events[i+1].key != s.key; last && !s.gone {
			toAdd = append(toAdd, s.element)
		}
	}
	// Merge from the end, so that no element is overwritten before it has moved.
	from := len(kept) - 1 // the next old element to move
	kept = append(kept, toAdd...)
	for to := len(kept) - 1; len(toAdd) > 0; to-- {
		if last := toAdd[len(toAdd)-1]; from >= 0 && kept[from].compare(last.key) > 0 {
			kept[to] = kept[from]
			from--
		} else {
			kept[to] = last
			toAdd = toAdd[:len(toAdd)-1]
		}
	}
	return kept
}
