package main

import (
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

// A Raft address is "HOST:PORT/LIFE". HOST:PORT is the address for clients, and Raft listens at the next port.
// LIFE changes when a node loses its data. A node that has forgotten its votes must not reuse its former identity.
type raftAddress string

const (
	lifeLength = 8
	firstLife  = "00000000"
)

func (a raftAddress) Network() string { return "tcp" }
func (a raftAddress) String() string  { return string(a) }

func (a raftAddress) forClients() string {
	address, _, _ := strings.Cut(string(a), "/")
	return address
}

func (a raftAddress) life() string {
	_, life, _ := strings.Cut(string(a), "/")
	return life
}

func (a raftAddress) forPeers() string {
	host, port, err := net.SplitHostPort(a.forClients())
	must(err)
	number, err := strconv.Atoi(port)
	must(err)
	return net.JoinHostPort(host, strconv.Itoa(number+1))
}

// A stream carries Raft's messages. A connection begins with the life that it is meant for.
type stream struct {
	net.Listener
	address raftAddress
}

func (s stream) Addr() net.Addr {
	return s.address
}

func (s stream) Accept() (net.Conn, error) {
	connection, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &incoming{Conn: connection, life: s.address.life()}, nil
}

// Dial tries until the timeout. After many quick failures, the library would ignore a peer for up to ten seconds.
func (s stream) Dial(peer raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	deadline := time.Now().Add(timeout)
	for {
		connection, err := net.DialTimeout("tcp", raftAddress(peer).forPeers(), time.Until(deadline))
		if err == nil {
			// If this fails, so does the library's first write.
			io.WriteString(connection, raftAddress(peer).life())
			return connection, nil
		}
		if time.Now().After(deadline) {
			return nil, err
		}
		time.Sleep(25 * time.Millisecond)
	}
}

type incoming struct {
	net.Conn
	life      string
	isChecked bool
}

func (c *incoming) Read(buffer []byte) (int, error) {
	if !c.isChecked {
		life := make([]byte, lifeLength)
		if _, err := io.ReadFull(c.Conn, life); err != nil || string(life) != c.life {
			return 0, io.EOF
		}
		c.isChecked = true
	}
	return c.Conn.Read(buffer)
}

type transport struct {
	*raft.NetworkTransport
}

func newTransport(address raftAddress) transport {
	listener, err := net.Listen("tcp", address.forPeers())
	must(err)
	const idleConnections = 2
	const timeout = 400 * time.Millisecond
	return transport{raft.NewNetworkTransport(stream{listener, address}, idleConnections, timeout, os.Stderr)}
}

// SetHeartbeatHandler leaves heartbeats to Raft's main loop. The library's shortcut changes the term beside that loop.
func (transport) SetHeartbeatHandler(func(raft.RPC)) {}

// The library's voters cannot be changed. To skip their check of the log, a candidate names a term that always passes.

func (t transport) RequestPreVote(
	id raft.ServerID, peer raft.ServerAddress, req *raft.RequestPreVoteRequest, response *raft.RequestPreVoteResponse,
) error {
	sent := *req
	if *mistake == voteIgnoresLog {
		sent.LastLogTerm = sent.Term
	}
	return t.NetworkTransport.RequestPreVote(id, peer, &sent, response)
}

func (t transport) RequestVote(
	id raft.ServerID, peer raft.ServerAddress, req *raft.RequestVoteRequest, response *raft.RequestVoteResponse,
) error {
	sent := *req
	if *mistake == voteIgnoresLog {
		markIf(sent.LastLogIndex > 1)
		sent.LastLogTerm = sent.Term
	}
	return t.NetworkTransport.RequestVote(id, peer, &sent, response)
}
