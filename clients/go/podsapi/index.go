package podsapi

import (
	"iter"
	"maps"
	"slices"
)

// An index has the entries of each key. Nearly all keys have one, and a slice for each would double its memory.
type index[K comparable] struct {
	oldest map[K]*entry
	// The other entries, oldest first.
	newer map[K][]*entry
}

func newIndex[K comparable](size int) index[K] {
	return index[K]{oldest: make(map[K]*entry, size), newer: map[K][]*entry{}}
}

// rebuilt returns a copy whose maps have no marks of deleted keys.
func (i index[K]) rebuilt() index[K] {
	return index[K]{oldest: maps.Collect(maps.All(i.oldest)), newer: maps.Collect(maps.All(i.newer))}
}

func (i index[K]) set(key K, e *entry, present bool) {
	if present && i.oldest[key] == nil {
		i.oldest[key] = e
		return
	}
	entries := slices.DeleteFunc(slices.Collect(i.all(key)), func(other *entry) bool { return other == e })
	if present {
		entries = append(entries, e)
	}
	delete(i.oldest, key)
	delete(i.newer, key)
	if len(entries) > 0 {
		i.oldest[key] = entries[0]
	}
	if len(entries) > 1 {
		i.newer[key] = entries[1:]
	}
}

// all returns the entries of a key, oldest first.
func (i index[K]) all(key K) iter.Seq[*entry] {
	return func(yield func(*entry) bool) {
		if e := i.oldest[key]; e == nil || !yield(e) {
			return
		}
		for _, e := range i.newer[key] {
			if !yield(e) {
				return
			}
		}
	}
}

// best returns the newest entry of the highest rank, or nil. Of deleted pods, the newest is the one that has left last.
func (i index[K]) best(key K) (best *entry) {
	for e := range i.all(key) {
		switch {
		case e.expired():
		case best == nil:
			best = e
		case e.deleted() && best.deleted() && e.deletion.at.Before(best.deletion.at):
		case e.rank() >= best.rank():
			best = e
		}
	}
	return best
}
