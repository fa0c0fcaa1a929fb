// A small replicated store with a bug: the leader acknowledges a write before it reaches the log file.
//
//	go run store.go NODE PORT PEERS DATA      FIXED=1 writes first
//
// PEERS lists all nodes, as "n1=host:port,n2=host:port". The first node is the leader, and the others forward
// requests to it. GET and PUT /KEY work at every node; the ETag is the revision of the value.
package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// An entry is one write. The log has one on each line, as JSON.
type entry struct {
	Key      string
	Value    []byte
	Revision int
}

// A leader has the latest entry of each key in memory, and all entries in its log.
type leader struct {
	lock     sync.Mutex
	entries  map[string]entry
	revision int // of the latest write to any key
	file     *os.File
	buffer   *bufio.Writer
	isFixed  bool
}

// openLeader recovers the entries that earlier starts left in the directory.
func openLeader(directory string) *leader {
	file, err := os.OpenFile(filepath.Join(directory, "log"), os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	l := &leader{
		entries: map[string]entry{},
		file:    file,
		buffer:  bufio.NewWriterSize(file, 1<<20), // so large that it never fills up between two flushes
		isFixed: os.Getenv("FIXED") != "",
	}
	decoder := json.NewDecoder(file)
	for {
		var logged entry
		if decoder.Decode(&logged) != nil {
			return l // the end of the log, or a line truncated by a kill
		}
		l.apply(logged)
	}
}

func (l *leader) apply(written entry) {
	l.entries[written.Key] = written
	l.revision = written.Revision
}

func (l *leader) write(key string, value []byte) {
	written := entry{Key: key, Value: value, Revision: l.revision + 1}
	json.NewEncoder(l.buffer).Encode(written)
	// The bug: without these two calls, the entry stays in memory for up to a second, and a kill loses it.
	if l.isFixed {
		l.buffer.Flush()
		l.file.Sync()
	}
	l.apply(written)
}

func (l *leader) flushEverySecond() {
	for range time.Tick(time.Second) {
		l.lock.Lock()
		l.buffer.Flush()
		l.lock.Unlock()
	}
}

// ServeHTTP responds to both reads and writes with the key's latest entry.
func (l *leader) ServeHTTP(reply http.ResponseWriter, request *http.Request) {
	l.lock.Lock()
	defer l.lock.Unlock()
	key := strings.TrimPrefix(request.URL.Path, "/")
	if request.Method == http.MethodPut {
		value, err := io.ReadAll(request.Body)
		if err != nil {
			return // the client is gone
		}
		l.write(key, value)
	}
	latest, exists := l.entries[key]
	reply.Header().Set("ETag", strconv.Itoa(latest.Revision))
	if !exists {
		reply.WriteHeader(http.StatusNotFound)
	}
	reply.Write(latest.Value)
}

// A follower stores nothing.
type follower struct {
	leaderAddress string
}

// ServeHTTP forwards the request to the leader, and its response to the client.
func (f follower) ServeHTTP(reply http.ResponseWriter, request *http.Request) {
	answer, err := f.forward(request)
	if errors.Is(err, syscall.ECONNREFUSED) {
		reply.WriteHeader(http.StatusServiceUnavailable) // the leader got nothing
		return
	}
	if err != nil {
		// The outcome is unknown. Close the connection, so that it is indeterminate for the client too.
		panic(http.ErrAbortHandler)
	}
	defer answer.Body.Close()
	reply.Header().Set("ETag", answer.Header.Get("ETag"))
	reply.WriteHeader(answer.StatusCode)
	io.Copy(reply, answer.Body)
}

func (f follower) forward(request *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(request.Body)
	if err != nil {
		return nil, err
	}
	url := "http://" + f.leaderAddress + request.URL.Path
	forwarded, err := http.NewRequest(request.Method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	forwarded.GetBody = nil // so that net/http cannot send a write twice
	return http.DefaultClient.Do(forwarded)
}

// parsePeers returns the name of the first node, and the address of each.
func parsePeers(peers string) (first string, addresses map[string]string) {
	addresses = map[string]string{}
	for _, peer := range strings.Split(peers, ",") {
		name, address, _ := strings.Cut(peer, "=")
		addresses[name] = address
		if first == "" {
			first = name
		}
	}
	return first, addresses
}

func main() {
	node := os.Args[1]
	port := os.Args[2]
	leaderName, addresses := parsePeers(os.Args[3])
	directory := os.Args[4]

	var handler http.Handler
	if node == leaderName {
		l := openLeader(directory)
		go l.flushEverySecond()
		handler = l
	} else {
		handler = follower{leaderAddress: addresses[leaderName]}
	}
	// Listen on the node's own address only, not on every interface of the machine.
	host, _, _ := net.SplitHostPort(addresses[node])
	log.Fatal(http.ListenAndServe(net.JoinHostPort(host, port), handler))
}
