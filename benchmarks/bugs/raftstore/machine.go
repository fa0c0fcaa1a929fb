package main

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"sync"

	"github.com/hashicorp/raft"
)

var null = json.RawMessage("null")

// A state is all that the log has built. Keys and values are JSON.
type state struct {
	// Index is that of the last command that was applied.
	Index  uint64                     `json:"index"`
	Values map[string]json.RawMessage `json:"values"`
}

// A step is part of a transaction: ["r", key, null], ["w", key, value] or ["append", key, element].
type step [3]json.RawMessage

func (s step) kind() string {
	return string(bytes.Trim(s[0], `"`))
}

func (r request) isReadOnly() bool {
	var steps []step
	if r.F != "txn" || json.Unmarshal(r.Value, &steps) != nil {
		return r.F == "read"
	}
	for _, s := range steps {
		if s.kind() != "r" {
			return false
		}
	}
	return true
}

func (s *state) get(key json.RawMessage) json.RawMessage {
	if value, found := s.Values[string(key)]; found {
		return value
	}
	return null
}

func (s *state) execute(req request) reply {
	result := reply{Type: "ok", Token: s.Index}
	var pair [2]json.RawMessage
	var steps []step
	switch {
	case req.F == "read":
		result.Value = s.get(req.Key)
	case req.F == "write":
		s.Values[string(req.Key)] = req.Value
	case req.F == "delete":
		delete(s.Values, string(req.Key))
	case req.F == "cas" && json.Unmarshal(req.Value, &pair) == nil:
		matches := bytes.Equal(s.get(req.Key), pair[0])
		if matches {
			s.Values[string(req.Key)] = pair[1]
		}
		result.Value = encode(matches)
	case req.F == "txn" && json.Unmarshal(req.Value, &steps) == nil:
		result.Value = encode(s.transact(steps))
	default:
		return reply{Type: "fail", Error: "bad-request"}
	}
	return result
}

// transact returns the steps with what they have read.
func (s *state) transact(steps []step) []step {
	for i, current := range steps {
		key := current[1]
		switch current.kind() {
		case "r":
			steps[i][2] = s.get(key)
		case "w":
			s.Values[string(key)] = current[2]
		case "append":
			var list []json.RawMessage
			json.Unmarshal(s.get(key), &list) // anything but a list counts as an empty one
			s.Values[string(key)] = encode(append(list, current[2]))
		}
	}
	return steps
}

// A machine is the state machine that Raft drives.
type machine struct {
	mutex     sync.Mutex
	state     state
	storage   *storage
	isRunning bool
}

func (m *machine) Apply(entry *raft.Log) any {
	var req request
	must(json.Unmarshal(entry.Data, &req))
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if *mistake == indexSavedFirst && entry.Index <= m.storage.appliedAtStart {
		markIf(true)
		return reply{Type: "info", Error: "already-applied"}
	}
	m.state.Index = entry.Index
	return m.state.execute(req)
}

// read serves a request that changes nothing from this node's state, however old that is.
func (m *machine) read(req request) reply {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return m.state.execute(req)
}

func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if *mistake == liveSnapshot {
		return snapshot{machine: m, state: m.state}, nil
	}
	return snapshot{machine: m, state: state{Index: m.state.Index, Values: maps.Clone(m.state.Values)}}, nil
}

func (m *machine) Restore(source io.ReadCloser) error {
	restored := state{Values: map[string]json.RawMessage{}}
	// An empty file is an empty state.
	if err := json.NewDecoder(source).Decode(&restored); err != nil && err != io.EOF {
		return err
	}
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if *mistake == snapshotSkipped && m.isRunning {
		markIf(true)
		return nil
	}
	if *mistake == snapshotMerged {
		maps.Copy(m.state.Values, restored.Values)
		markIf(len(m.state.Values) > len(restored.Values))
		restored.Values = m.state.Values
	}
	m.state = restored
	return nil
}

type snapshot struct {
	machine *machine
	state   state
}

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	s.machine.mutex.Lock()
	content := encode(s.state)
	markIf(*mistake == liveSnapshot && s.machine.state.Index > s.state.Index)
	s.machine.mutex.Unlock()
	if *mistake == indexSavedFirst {
		s.machine.storage.replace(appliedFile, encode(s.state.Index))
	}
	if _, err := sink.Write(content); err != nil {
		return err
	}
	return sink.Close()
}

func (snapshot) Release() {}

func encode(value any) []byte {
	content, err := json.Marshal(value)
	must(err)
	return content
}
