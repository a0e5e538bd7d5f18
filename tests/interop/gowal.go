// SPDX-License-Identifier: Apache-2.0

// Command gowal lets the tests use the write-ahead log package of etcd. It reads commands as JSON, one per line, and
// answers each with one line: what the package returned, or its error. Records are exchanged as protobuf messages.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/raft/raftpb"
	"go.etcd.io/etcd/wal"
	"go.etcd.io/etcd/wal/walpb"
	"go.uber.org/zap"
)

type command struct {
	Do           string
	Path         string
	Metadata     []byte
	SegmentBytes int64
	Snapshot     []byte   // where to open or read, or what to save
	State        []byte   // to save; nil: none
	Entries      [][]byte // to save

	// To measure: the number of saves, and the size of each entry of a save or its number of puts.
	Saves, Puts         int
	Sizes               []int
	WithState, Unsynced bool
}

// put is the benchmark's record class Put.
type put struct {
	Index uint64 `json:"index"`
	Key   string `json:"key"`
	Value string `json:"value"`
}

type answer struct {
	Error     string
	Metadata  []byte
	State     []byte
	Entries   [][]byte
	Snapshots [][]byte
	Repaired  bool
	Seconds   []float64 // how long each save took
	Total     float64   // how long reading took
}

type message interface{ Marshal() ([]byte, error) }

var (
	logger = zap.NewNop()
	log    *wal.WAL // the one that is open
)

func main() {
	commands := bufio.NewReaderSize(os.Stdin, 1<<20)
	for {
		line, err := commands.ReadBytes('\n')
		if err != nil {
			return
		}
		var c command
		check(json.Unmarshal(line, &c))
		var a answer
		if err := a.run(c); err != nil {
			a.Error = err.Error()
		}
		check(json.NewEncoder(os.Stdout).Encode(a))
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func marshal(m message) []byte {
	data, err := m.Marshal()
	check(err)
	return data
}

func (a *answer) run(c command) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v", r)
		}
	}()
	var snapshot walpb.Snapshot
	check(snapshot.Unmarshal(c.Snapshot))
	if c.SegmentBytes != 0 {
		wal.SegmentSizeBytes = c.SegmentBytes
	}
	switch c.Do {
	case "create":
		log, err = wal.Create(logger, c.Path, c.Metadata)
	case "open":
		if log, err = wal.Open(logger, c.Path, snapshot); err == nil {
			if err = a.read(log); err != nil {
				log.Close()
			}
		}
	case "save":
		var state raftpb.HardState
		check(state.Unmarshal(c.State))
		entries := make([]raftpb.Entry, len(c.Entries))
		for i, data := range c.Entries {
			check(entries[i].Unmarshal(data))
		}
		err = log.Save(state, entries)
	case "save_snap":
		err = log.SaveSnapshot(snapshot)
	case "close":
		err = log.Close()
	case "read":
		reader, err := wal.OpenForRead(logger, c.Path, snapshot)
		if err != nil {
			return err
		}
		defer reader.Close()
		return a.read(reader)
	case "valid_snapshots":
		found, err := wal.ValidSnapshotEntries(logger, c.Path)
		for _, s := range found {
			a.Snapshots = append(a.Snapshots, marshal(&s))
		}
		return err
	case "repair":
		a.Repaired = wal.Repair(logger, c.Path)
	case "measure_saves":
		a.measureSaves(c)
	case "measure_reading":
		start := time.Now()
		if log, err = wal.Open(logger, c.Path, snapshot); err == nil {
			var entries []raftpb.Entry
			_, _, entries, err = log.ReadAll()
			puts := make([]put, c.Puts)
			for i := range puts {
				check(json.Unmarshal(entries[i].Data, &puts[i]))
			}
			a.Total = time.Since(start).Seconds()
			log.Close()
		}
	default:
		err = fmt.Errorf("there is no command %q", c.Do)
	}
	return err
}

func (a *answer) read(log *wal.WAL) error {
	metadata, state, entries, err := log.ReadAll()
	a.Metadata, a.State = metadata, marshal(&state)
	for _, entry := range entries {
		a.Entries = append(a.Entries, marshal(&entry))
	}
	return err
}

// measureSaves creates a log and saves to it.
func (a *answer) measureSaves(c command) {
	log, err := wal.Create(logger, c.Path, nil)
	check(err)
	defer log.Close()
	if c.Unsynced {
		log.SetUnsafeNoFsync()
	}
	var (
		index uint64
		data  = make([]byte, 1<<16)
		text  = strings.Repeat("v", 80)
	)
	for n := 0; n < c.Saves; n++ {
		entries := make([]raftpb.Entry, len(c.Sizes), len(c.Sizes)+c.Puts)
		for i := range entries {
			index++
			entries[i] = raftpb.Entry{Term: 1, Index: index, Data: data[:c.Sizes[i]]}
		}
		puts := make([]put, c.Puts)
		for i := range puts {
			index++
			puts[i] = put{index, fmt.Sprintf("user:%06d", index), text[:20+index*index%61]}
		}
		before := time.Now()
		for i := range puts {
			encoded, err := json.Marshal(&puts[i])
			check(err)
			entries = append(entries, raftpb.Entry{Term: 1, Index: puts[i].Index, Data: encoded})
		}
		var state raftpb.HardState
		if c.WithState {
			state = raftpb.HardState{Term: 1, Commit: index}
		}
		check(log.Save(state, entries))
		a.Seconds = append(a.Seconds, time.Since(before).Seconds())
	}
}
