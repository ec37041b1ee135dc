// Command judge checks a history that tests/it/soak/histories has recorded.
//
//	judge NAME.jsonl
//
// It exits with 0 if the history is correct. It exits with 1 if it is not, and prints what is wrong; if the history is
// not linearizable, it also writes Porcupine's picture to NAME.html. It exits with 2 if it has no verdict.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"
)

// entry is a line of the history. tests/it/soak/histories/record.rs describes the fields.
type entry struct {
	Type, Manager, Key, Outcome, Answer string
	Client                              int
	Start, End                          int64
	Expected, Value, Version, Position  uint64
}

func (e entry) String() string {
	return fmt.Sprintf("client %d on %s at %v", e.Client, e.Manager, time.Duration(e.End))
}

func main() {
	findings, err := judge(os.Args[1:])
	for _, finding := range findings {
		fmt.Println(finding)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	if len(findings) > 0 {
		os.Exit(1)
	}
}

func judge(args []string) ([]string, error) {
	if len(args) != 1 {
		return nil, errors.New("usage: judge NAME.jsonl")
	}
	history, err := load(args[0])
	if err != nil {
		return nil, err
	}
	findings, err := checkRegisters(history, strings.TrimSuffix(args[0], ".jsonl")+".html")
	if err != nil || len(findings) > 0 {
		// The watches are compared with the order of the writes, and there is none.
		return findings, err
	}
	return checkWatches(history), nil
}

func load(path string) ([]entry, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	var history []entry
	for decoder.More() {
		var next entry
		if err := decoder.Decode(&next); err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", path, len(history)+1, err)
		}
		history = append(history, next)
	}
	return history, nil
}
