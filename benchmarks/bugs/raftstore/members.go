package main

import (
	"time"

	"github.com/hashicorp/raft"
)

// manageMembers runs in a cluster that keeps its data only in memory.
//
// A node that restarts has forgotten its log and its votes, so it joins as a new member, and the leader removes the old
// one. If a majority restarts before that, the cluster stops for good: it cannot know what was committed. If all nodes
// have lost their data, they form an empty cluster.
func (s *server) manageMembers(peers []raft.Server) {
	isFirst := raftAddress(peers[0].Address).forClients() == s.address.forClients()
	for range time.Tick(50 * time.Millisecond) {
		if s.raft.State() == raft.Leader {
			for _, peer := range peers {
				s.admit(peer)
			}
		} else if isFirst && !s.isMember() {
			s.formCluster(peers)
		}
	}
}

func (s *server) members() []raft.Server {
	return s.raft.GetConfiguration().Configuration().Servers
}

func (s *server) isMember() bool {
	return len(s.members()) > 0
}

func askStatus(peer raft.Server) reply {
	return call(raftAddress(peer.Address).forClients(), request{F: "status"}, time.Now().Add(200*time.Millisecond))
}

func (s *server) formCluster(peers []raft.Server) {
	var members raft.Configuration
	for _, peer := range peers {
		status := askStatus(peer)
		if status.Type != "ok" || status.IsMember {
			return
		}
		members.Servers = append(members.Servers, newMember(peer.ID, raftAddress(status.Address)))
	}
	s.raft.BootstrapCluster(members)
}

// admit makes the peer's present life a member. After an error, the next round tries again.
func (s *server) admit(peer raft.Server) {
	status := askStatus(peer)
	if status.Type != "ok" {
		return
	}
	present := newMember(peer.ID, raftAddress(status.Address))
	for _, member := range s.members() {
		if member.ID == present.ID {
			return
		}
		isFormerLife := raftAddress(member.Address).forClients() == raftAddress(present.Address).forClients()
		if isFormerLife && s.raft.RemoveServer(member.ID, 0, time.Second).Error() != nil {
			return
		}
	}
	s.raft.AddVoter(present.ID, present.Address, 0, time.Second).Error()
}

func newMember(name raft.ServerID, address raftAddress) raft.Server {
	return raft.Server{ID: name + "/" + raft.ServerID(address.life()), Address: raft.ServerAddress(address)}
}
