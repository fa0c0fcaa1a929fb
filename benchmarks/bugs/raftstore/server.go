package main

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"log"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	electionTimeout = 150 * time.Millisecond
	leaseLength     = 100 * time.Millisecond
	// A request waits this long for a leader, or for the node to catch up with its token.
	requestTimeout = time.Second
	pollInterval   = 10 * time.Millisecond
)

type server struct {
	address raftAddress
	raft    *raft.Raft
	machine *machine
	// lastIndexAtStart is where the log ended when the process started.
	lastIndexAtStart uint64

	mutex sync.Mutex
	// appliedTerm is the last term in which this node, as leader, applied a command.
	appliedTerm uint64
	// leaseEndNs is a time of the wall clock.
	leaseEndNs int64
}

func serve(name, peerList string) {
	var peers []raft.Server
	var self raft.Server
	for _, text := range strings.Split(peerList, ",") {
		id, address, _ := strings.Cut(text, "=")
		peer := raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(address + "/" + firstLife)}
		peers = append(peers, peer)
		if id == name {
			self = peer
		}
	}
	if self.ID == "" {
		log.Fatalf("%s is not among the peers %s", name, peerList)
	}
	if *data == "" {
		life := rand.Text()[:lifeLength]
		self = newMember(self.ID, raftAddress(raftAddress(self.Address).forClients()+"/"+life))
	}

	s := newServer(self, openStorage(*data, raft.Configuration{Servers: peers}))
	if *data == "" {
		go s.manageMembers(peers)
	}
	listener, err := net.Listen("tcp", s.address.forClients())
	must(err)
	for {
		connection, err := listener.Accept()
		must(err)
		go s.answer(connection)
	}
}

func newServer(self raft.Server, store *storage) *server {
	config := raft.DefaultConfig()
	config.LocalID = self.ID
	config.LogLevel = "info"
	config.HeartbeatTimeout = electionTimeout
	config.ElectionTimeout = electionTimeout
	config.LeaderLeaseTimeout = electionTimeout
	config.SnapshotInterval = 250 * time.Millisecond
	config.SnapshotThreshold = 400
	config.TrailingLogs = 200

	s := &server{address: raftAddress(self.Address)}
	s.machine = &machine{state: state{Values: map[string]json.RawMessage{}}, storage: store}
	s.lastIndexAtStart, _ = store.LastIndex()
	var err error
	s.raft, err = raft.NewRaft(config, s.machine, store, store, store, newTransport(s.address))
	must(err)
	s.machine.mutex.Lock()
	s.machine.isRunning = true
	s.machine.mutex.Unlock()
	return s
}

func (s *server) answer(connection net.Conn) {
	defer connection.Close()
	var req request
	connection.SetReadDeadline(time.Now().Add(time.Minute))
	if json.NewDecoder(connection).Decode(&req) != nil {
		return
	}
	deadline := time.Now().Add(requestTimeout)
	var result reply
	switch {
	case req.F == "status":
		_, leader := s.raft.LeaderWithID()
		result = reply{Type: "ok", Leader: string(leader), Address: s.address.String(), IsMember: s.isMember()}
	case req.F == "read" && *reads == "session":
		result = s.readInSession(req, deadline)
	case req.Forwarded:
		result = s.lead(req)
	default:
		result = s.route(req, deadline)
	}
	json.NewEncoder(connection).Encode(result)
}

// readInSession responds from this node's state, once that holds all that the client has seen.
func (s *server) readInSession(req request, deadline time.Time) reply {
	for time.Now().Before(deadline) {
		result := s.machine.read(req)
		reached := result.Token
		if *mistake == readDuringRecovery {
			reached = max(reached, s.lastIndexAtStart)
		}
		if reached >= req.Token {
			markIf(result.Token < req.Token)
			return result
		}
		time.Sleep(pollInterval)
	}
	return reply{Type: "fail", Error: "behind"}
}

// route has the leader carry out a request. It tries again only if nothing has happened.
func (s *server) route(req request, deadline time.Time) reply {
	req.Forwarded = true
	wasSent := false
	for {
		if s.trustsItself() && req.isReadOnly() {
			markIf(s.raft.State() != raft.Leader)
			return s.machine.read(req)
		}
		result := reply{Type: "fail", Error: "no-leader"}
		leader, _ := s.raft.LeaderWithID()
		if raftAddress(leader) == s.address {
			result = s.lead(req)
		} else if leader != "" {
			result = call(raftAddress(leader).forClients(), req, deadline)
		}
		mayRetry := result.Type == "fail" && result.Error != leadershipLost
		if *mistake == blindRetry && result.Type == "info" {
			mayRetry = true
			wasSent = true
			markIf(!req.isReadOnly())
		}
		if !mayRetry || time.Until(deadline) < 2*pollInterval {
			if wasSent && result.Type == "fail" {
				result.Type = "info"
			}
			return result
		}
		time.Sleep(pollInterval)
	}
}

const leadershipLost = "leadership-lost"

// lead carries out a request if this node leads. Reads go through the log like writes, so no clock matters.
func (s *server) lead(req request) reply {
	if req.isReadOnly() && s.mayReadLocally() {
		s.mutex.Lock()
		markIf(s.appliedTerm < s.raft.CurrentTerm())
		s.mutex.Unlock()
		return s.machine.read(req)
	}
	began := time.Now()
	term := s.raft.CurrentTerm()
	future := s.raft.Apply(encode(req), requestTimeout)
	err := future.Error()
	switch {
	case err == nil:
		s.mutex.Lock()
		s.appliedTerm = max(s.appliedTerm, term)
		s.leaseEndNs = max(s.leaseEndNs, began.Add(leaseLength).UnixNano())
		s.mutex.Unlock()
		return future.Response().(reply)
	case errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrEnqueueTimeout):
		return reply{Type: "fail", Error: "not-leader"}
	// From here on the command is in our log, and the next leader may or may not commit it.
	case *mistake == ackByPosition && req.F == "write" && s.reaches(future.Index()):
		markIf(true)
		return reply{Type: "ok"}
	case *mistake == unknownAsFailure:
		markIf(!req.isReadOnly())
		return reply{Type: "fail", Error: leadershipLost}
	}
	return reply{Type: "info", Error: leadershipLost}
}

// reaches waits until this node has applied the log up to an index, and says whether it has.
func (s *server) reaches(index uint64) bool {
	deadline := time.Now().Add(2 * requestTimeout)
	for s.raft.AppliedIndex() < index && time.Now().Before(deadline) {
		time.Sleep(pollInterval)
	}
	return s.raft.AppliedIndex() >= index
}

// mayReadLocally says whether a read can skip the log. Without a seeded bug, none does.
func (s *server) mayReadLocally() bool {
	if *mistake == readBeforeBarrier {
		return s.raft.VerifyLeader().Error() == nil
	}
	return s.trustsItself()
}

// trustsItself says whether this node takes its state for the newest, without asking another.
func (s *server) trustsItself() bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	switch *mistake {
	case unconfirmedRead:
		return s.appliedTerm > 0 && s.appliedTerm == s.raft.CurrentTerm()
	case wallClockLease:
		return time.Now().UnixNano() < s.leaseEndNs
	}
	return false
}
