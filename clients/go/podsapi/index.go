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
	oldest, newer := i.oldest[key], i.newer[key]
	switch {
	case present && oldest == nil:
		i.oldest[key] = e
	case present && oldest != e && (len(newer) == 0 || newer[len(newer)-1] != e):
		newer = append(newer, e)
	case present:
		// The pod has this key twice.
	case oldest != e:
		newer = slices.DeleteFunc(newer, func(other *entry) bool { return other == e })
	case len(newer) == 0:
		delete(i.oldest, key)
	default:
		i.oldest[key], newer[0] = newer[0], nil
		newer = newer[1:]
	}
	if len(newer) > 0 {
		i.newer[key] = newer
	} else {
		delete(i.newer, key)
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
