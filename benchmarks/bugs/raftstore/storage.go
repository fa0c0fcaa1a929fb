package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// The files of a data directory.
const (
	logFile      = "log" // one entry per line
	voteFile     = "vote"
	appliedFile  = "applied"
	snapshotFile = "snapshot-%d-%d" // term, index
)

// A storage keeps Raft's log, vote and newest snapshot in memory, and in a directory if it has one.
// A change is on the disk before its method returns.
type storage struct {
	*raft.InmemStore // the log

	directory         string
	appliedAtStart uint64
	// unsaved has the entries that a node without peers has yet to write. It is nil without that bug.
	unsaved chan []byte

	mutex        sync.Mutex
	log          *os.File
	lastSync     time.Time
	vote         map[string][]byte
	snapshot     *raft.SnapshotMeta
	snapshotData []byte
}

// openStorage recovers what the directory holds. The members of a cluster with directories never change.
func openStorage(directory string, members raft.Configuration) *storage {
	s := &storage{InmemStore: raft.NewInmemStore(), directory: directory, vote: map[string][]byte{}}
	if directory == "" {
		return s
	}
	if content := s.readFile(voteFile); content != nil {
		must(json.Unmarshal(content, &s.vote))
	}
	if content := s.readFile(appliedFile); content != nil {
		must(json.Unmarshal(content, &s.appliedAtStart))
	}
	s.loadLog()
	s.loadSnapshot(members)
	if s.snapshot != nil {
		s.fitLogToSnapshot()
	} else if last, _ := s.LastIndex(); last == 0 {
		first := raft.Log{Index: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(members)}
		must(s.InmemStore.StoreLog(&first))
	}
	last, _ := s.LastIndex()
	checkRecovered(last)
	markIf(*mistake == termNotSaved && last > 1)
	// After a kill, some of what we have read may be only in the page cache. This syncs the log and the directory.
	s.rewriteLog()
	if *mistake == loneNodeSavesLate && len(members.Servers) == 1 {
		s.unsaved = make(chan []byte) // so at most one batch is unsaved
		go s.saveInBackground()
	}
	return s
}

// Files.

func (s *storage) path(name string) string {
	return filepath.Join(s.directory, name)
}

// readFile returns nil if there is no such file.
func (s *storage) readFile(name string) []byte {
	content, err := os.ReadFile(s.path(name))
	if !errors.Is(err, os.ErrNotExist) {
		must(err)
	}
	return content
}

// replace gives a file new content. After a crash, it has the old content or the new.
func (s *storage) replace(name string, content []byte) {
	if s.directory == "" {
		return
	}
	temporary := name + ".tmp"
	if *mistake == logEmptiedAtStart && name == logFile && s.log == nil {
		temporary = name
	}
	file, err := os.Create(s.path(temporary))
	must(err)
	_, err = file.Write(content)
	must(err)
	isSnapshot, _ := filepath.Match("snapshot-*", name)
	if !(*mistake == snapshotNotSynced && isSnapshot) {
		must(file.Sync())
	}
	must(file.Close())
	if temporary != name {
		must(os.Rename(file.Name(), s.path(name)))
	}
	if *mistake == directoryNotSynced {
		return
	}
	directory, err := os.Open(s.directory)
	must(err)
	must(directory.Sync())
	must(directory.Close())
}

// The log.

func (s *storage) loadLog() {
	content := s.readFile(logFile)
	lines := bufio.NewScanner(bytes.NewReader(content))
	if *mistake != longLineEndsLog {
		lines.Buffer(nil, len(content)+1) // by default, it stops at a line of 64 KiB
	}
	for lines.Scan() {
		var entry raft.Log
		err := json.Unmarshal(lines.Bytes(), &entry)
		if err != nil && *mistake != tornTailFatal {
			return // a torn write, which was never acknowledged
		}
		markIf(err != nil)
		must(err)
		must(s.InmemStore.StoreLog(&entry))
	}
}

func (s *storage) StoreLog(entry *raft.Log) error {
	return s.StoreLogs([]*raft.Log{entry})
}

func (s *storage) StoreLogs(entries []*raft.Log) error {
	defer rememberDurable(entries[len(entries)-1].Index)
	if s.unsaved != nil {
		s.unsaved <- encodeEntries(entries)
		return s.InmemStore.StoreLogs(entries)
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.directory != "" {
		s.appendToLog(encodeEntries(entries))
	}
	return s.InmemStore.StoreLogs(entries)
}

func (s *storage) appendToLog(lines []byte) {
	_, err := s.log.Write(lines)
	if err == nil && (*mistake != logNotSynced || time.Since(s.lastSync) > time.Second) {
		err = s.log.Sync()
		s.lastSync = time.Now()
	}
	if *mistake != writeErrorIgnored {
		must(err)
	}
	markIf(err != nil)
}

func (s *storage) saveInBackground() {
	for lines := range s.unsaved {
		s.mutex.Lock()
		s.appendToLog(lines)
		s.mutex.Unlock()
	}
}

func (s *storage) DeleteRange(first, last uint64) error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	must(s.InmemStore.DeleteRange(first, last))
	s.rewriteLog()
	return nil
}

func (s *storage) rewriteLog() {
	if s.directory == "" {
		return
	}
	var entries []*raft.Log
	first, _ := s.FirstIndex()
	last, _ := s.LastIndex()
	for index := first; index <= last; index++ {
		var entry raft.Log
		if s.GetLog(index, &entry) == nil {
			entries = append(entries, &entry)
		}
	}
	rememberDurable(last)
	s.replace(logFile, encodeEntries(entries))
	if s.log != nil {
		must(s.log.Close())
	}
	var err error
	s.log, err = os.OpenFile(s.path(logFile), os.O_WRONLY|os.O_APPEND, 0)
	must(err)
}

func encodeEntries(entries []*raft.Log) []byte {
	var lines bytes.Buffer
	for _, entry := range entries {
		lines.Write(encode(entry))
		lines.WriteByte('\n')
	}
	return lines.Bytes()
}

// fitLogToSnapshot discards a log that does not continue the snapshot, and says whether it did.
// The Raft paper demands this (figure 13), and the library leaves it out.
func (s *storage) fitLogToSnapshot() bool {
	var entry raft.Log
	first, _ := s.FirstIndex()
	last, _ := s.LastIndex()
	agrees := s.GetLog(s.snapshot.Index, &entry) == nil && entry.Term == s.snapshot.Term
	if agrees || first == s.snapshot.Index+1 {
		return false
	}
	if last > 0 { // the library takes the index before 0 for the highest one
		must(s.InmemStore.DeleteRange(first, last))
	}
	// The leader's next entries are compared with this one. It is never sent, because its predecessor is missing.
	must(s.InmemStore.StoreLog(&raft.Log{Index: s.snapshot.Index, Term: s.snapshot.Term, Type: raft.LogNoop}))
	return true
}

// The term and the vote.

func (s *storage) Set(key, value []byte) error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if bytes.Equal(s.vote[string(key)], value) && string(key) == "CurrentTerm" {
		return nil
	}
	s.vote[string(key)] = value
	// The library sets a vote's term, and then its candidate. Both must reach the disk together.
	if string(key) != "LastVoteTerm" && *mistake != termNotSaved {
		s.replace(voteFile, encode(s.vote))
	}
	return nil
}

func (s *storage) Get(key []byte) ([]byte, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.vote[string(key)], nil
}

func (s *storage) SetUint64(key []byte, number uint64) error {
	return s.Set(key, encode(number))
}

func (s *storage) GetUint64(key []byte) (number uint64, err error) {
	if value, _ := s.Get(key); value != nil {
		err = json.Unmarshal(value, &number)
	}
	return number, err
}

// Snapshots.

func (s *storage) loadSnapshot(members raft.Configuration) {
	files, err := os.ReadDir(s.directory)
	must(err)
	for _, file := range files {
		if *mistake == emptyFileFatal && file.Name() != logFile && len(s.readFile(file.Name())) == 0 {
			markIf(true)
			must(fmt.Errorf("%s: %w", file.Name(), io.ErrUnexpectedEOF))
		}
		meta := raft.SnapshotMeta{Version: 1, ID: file.Name(), Configuration: members, ConfigurationIndex: 1}
		_, err := fmt.Sscanf(file.Name(), snapshotFile, &meta.Term, &meta.Index)
		if err != nil || filepath.Ext(file.Name()) == ".tmp" {
			continue
		}
		if s.snapshot == nil || meta.Index > s.snapshot.Index {
			s.snapshotData = s.readFile(file.Name())
			markIf(*mistake == snapshotNotSynced && !json.Valid(s.snapshotData))
			meta.Size = int64(len(s.snapshotData))
			s.snapshot = &meta
		}
	}
}

func (s *storage) List() ([]*raft.SnapshotMeta, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.snapshot == nil {
		return nil, nil
	}
	return []*raft.SnapshotMeta{s.snapshot}, nil
}

func (s *storage) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.snapshot == nil || s.snapshot.ID != id {
		return nil, nil, fmt.Errorf("%s was replaced", id)
	}
	return s.snapshot, io.NopCloser(bytes.NewReader(s.snapshotData)), nil
}

func (s *storage) Create(
	version raft.SnapshotVersion, index, term uint64, members raft.Configuration, membersIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	meta := raft.SnapshotMeta{
		Version:            version,
		ID:                 fmt.Sprintf(snapshotFile, term, index),
		Index:              index,
		Term:               term,
		Configuration:      members,
		ConfigurationIndex: membersIndex,
	}
	return &sink{storage: s, meta: meta}, nil
}

// A sink collects a snapshot, of this node or from the leader.
type sink struct {
	bytes.Buffer
	storage  *storage
	meta     raft.SnapshotMeta
	isClosed bool
}

func (k *sink) ID() string {
	return k.meta.ID
}

func (k *sink) Cancel() error {
	return nil
}

func (k *sink) Close() error {
	s := k.storage
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if k.isClosed {
		return nil
	}
	k.isClosed = true
	old := s.snapshot
	if old != nil && old.Index > k.meta.Index {
		return fmt.Errorf("%s is older than %s", k.meta.ID, old.ID)
	}
	s.replace(k.meta.ID, k.Bytes())
	k.meta.Size = int64(k.Len())
	s.snapshot = &k.meta
	s.snapshotData = k.Bytes()
	if s.fitLogToSnapshot() {
		s.rewriteLog()
	}
	if s.directory != "" && old != nil && old.ID != k.meta.ID {
		must(os.Remove(s.path(old.ID)))
	}
	return nil
}
