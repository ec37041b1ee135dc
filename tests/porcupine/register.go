// The model for Porcupine: registers that begin with 0, and are read or changed by compare-and-swap.

package main

import (
	"fmt"
	"time"

	"github.com/anishathalye/porcupine"
)

const checkMax = 5 * time.Minute

// The input of an operation is its whole entry, which includes the answer.
var register = porcupine.Model{
	Init: func() any { return uint64(0) },
	Step: func(state, input, _ any) (bool, any) {
		e := input.(entry)
		switch {
		case e.Type == "read":
			return state == e.Value, state
		case e.Outcome == "refused":
			// A refusal promises only that nothing changed. A version can be out of date while the value is the same.
			return true, state
		default:
			return state == e.Expected, e.Value
		}
	},
	DescribeOperation: func(input, _ any) string {
		e := input.(entry)
		if e.Type == "read" {
			return fmt.Sprintf("%s: read %s = %d", e.Manager, e.Key, e.Value)
		}
		return fmt.Sprintf("%s: swap %s from %d to %d, %s", e.Manager, e.Key, e.Expected, e.Value, e.Outcome)
	},
}

// checkRegisters asks Porcupine whether each register is linearizable, and draws the first one that is not.
func checkRegisters(history []entry, picture string) ([]string, error) {
	seen := firstSeen(history)
	for key, operations := range operationsByKey(history, seen) {
		result, info := porcupine.CheckOperationsVerbose(register, operations, checkMax)
		switch result {
		case porcupine.Unknown:
			return nil, fmt.Errorf("register `%s` could not be checked within %v", key, checkMax)
		case porcupine.Illegal:
			finding := fmt.Sprintf("register `%s` is not linearizable: see %s", key, picture)
			return append(refusedButSeen(history, seen), finding), porcupine.VisualizePath(register, info, picture)
		}
	}
	return nil, nil
}

// firstSeen returns the time at which each value was first read or shown by a watch.
func firstSeen(history []entry) map[uint64]int64 {
	seen := map[uint64]int64{}
	for _, e := range history {
		if e.Type != "read" && e.Type != "shown" {
			continue
		}
		if at, found := seen[e.Value]; !found || e.End < at {
			seen[e.Value] = e.End
		}
	}
	return seen
}

// operationsByKey turns the reads and writes into operations.
//
// A write with an unknown outcome has no end, because it can take effect long after its client gave up. But its value
// is unique. If somebody saw that value, the write took effect before then. If nobody did, no later write can have
// expected it, so the rest of the history is as correct without the write as with it.
func operationsByKey(history []entry, seen map[uint64]int64) map[string][]porcupine.Operation {
	operations := map[string][]porcupine.Operation{}
	for _, e := range history {
		if e.Type != "read" && e.Type != "write" {
			continue
		}
		end := e.End
		if e.Outcome == "unknown" {
			at, found := seen[e.Value]
			if !found {
				continue
			}
			end = max(at, e.Start)
		}
		operation := porcupine.Operation{ClientId: e.Client, Input: e, Call: e.Start, Return: end}
		operations[e.Key] = append(operations[e.Key], operation)
	}
	return operations
}

// refusedButSeen names one cause of an illegal history that is hard to find in the picture.
func refusedButSeen(history []entry, seen map[uint64]int64) []string {
	var findings []string
	for _, e := range history {
		if _, found := seen[e.Value]; found && e.Outcome == "refused" {
			findings = append(findings, fmt.Sprintf("%v: the write of %d was refused, but took effect", e, e.Value))
		}
	}
	return findings
}
