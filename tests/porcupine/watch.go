// The rules for watches. A watch may lag and may merge changes, so it is not part of the linearizable model.

package main

import (
	"fmt"
	"sort"
)

// timeline holds the reads and the lines of watches for one register, in the order of their versions.
type timeline []entry

// at returns the newest version up to a position that anybody has seen, or 0.
func (t timeline) at(position uint64) uint64 {
	count := sort.Search(len(t), func(i int) bool { return t[i].Version > position })
	if count == 0 {
		return 0
	}
	return t[count-1].Version
}

// checkWatches returns the first finding of each register and of each watcher.
func checkWatches(history []entry) []string {
	timelines := map[string]timeline{}
	watchers := map[int][]entry{}
	for _, e := range history {
		if e.Type == "read" || e.Type == "shown" {
			timelines[e.Key] = append(timelines[e.Key], e)
		}
		if e.Type != "read" && e.Type != "write" {
			watchers[e.Client] = append(watchers[e.Client], e)
		}
	}
	var findings []string
	for key, t := range timelines {
		sort.SliceStable(t, func(i, j int) bool { return t[i].Version < t[j].Version })
		if err := checkOrder(t, committed(history, key)); err != nil {
			findings = append(findings, err.Error())
		}
	}
	for _, lines := range watchers {
		if err := checkWatcher(lines, timelines); err != nil {
			findings = append(findings, err.Error())
		}
	}
	return findings
}

// committed returns the place of each value of a register in the order of its writes. Porcupine has accepted these
// writes, so they form one chain, in which each expects the value of the one before.
func committed(history []entry, key string) map[uint64]int {
	seen := firstSeen(history)
	next := map[uint64]uint64{}
	for _, e := range history {
		_, isSeen := seen[e.Value]
		if e.Key == key && (e.Outcome == "acknowledged" || e.Outcome == "unknown" && isSeen) {
			next[e.Expected] = e.Value
		}
	}
	places := map[uint64]int{0: 0}
	for value, found := next[0]; found; value, found = next[value] {
		places[value] = len(places)
	}
	return places
}

// checkOrder requires that each value is committed, and that versions order the values as the writes do.
func checkOrder(t timeline, places map[uint64]int) error {
	for i, e := range t {
		place, found := places[e.Value]
		if !found {
			return fmt.Errorf("%v: `%s` = %d was never committed", e, e.Key, e.Value)
		}
		if i == 0 {
			continue
		}
		if before := t[i-1]; place < places[before.Value] || e.Version == before.Version && e.Value != before.Value {
			return fmt.Errorf("%v: `%s` = %d at version %d contradicts %d at version %d",
				e, e.Key, e.Value, e.Version, before.Value, before.Version)
		}
	}
	return nil
}

// checkWatcher keeps a copy of the registers as a client does. Within a stream no register goes back. A resumed stream
// may repeat what came after its position, but nothing older. At each `synced` the copy has every change up to there.
func checkWatcher(lines []entry, timelines map[string]timeline) error {
	var position uint64
	held, inStream := map[string]uint64{}, map[string]uint64{}
	// After a reset the client has no position, so its next stream may begin anywhere.
	hasPosition := false
	for _, e := range lines {
		switch e.Type {
		case "connected":
			clear(inStream)
			if !hasPosition {
				position = 0
			}
		case "reset":
			clear(held)
			hasPosition = false
		case "shown":
			if floor := max(inStream[e.Key], timelines[e.Key].at(position)); e.Version < floor {
				return fmt.Errorf("%v: the watch of `%s` goes back from version %d to %d", e, e.Key, floor, e.Version)
			}
			held[e.Key], inStream[e.Key] = e.Version, e.Version
		case "synced":
			if e.Position < position {
				return fmt.Errorf("%v: the position goes back from %d to %d", e, position, e.Position)
			}
			position, hasPosition = e.Position, true
			for key, t := range timelines {
				if due := t.at(position); held[key] < due {
					return fmt.Errorf("%v: the watch is at position %d, but has missed version %d of `%s`", e, position, due, key)
				}
			}
		default:
			return fmt.Errorf("%v: `%s` is no type of entry", e, e.Type)
		}
	}
	return nil
}
