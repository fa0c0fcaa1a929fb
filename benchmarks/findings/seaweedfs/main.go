// Registers and lists on github.com/seaweedfs/raft, for the client of ../../bugs/raftstore.
// Reads go through the log. Usage: seaweedfs NODE PEERS DIRECTORY
package main

import (
	"encoding/json"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/seaweedfs/raft"
)

const (
	electionTimeout   = 400 * time.Millisecond
	heartbeatInterval = 80 * time.Millisecond
	forwardTimeout    = 3 * time.Second
)

// A request is one operation, and also the command in the log.
type request struct {
	F         string          `json:"f"`
	Key       json.RawMessage `json:"key,omitempty"`
	Value     json.RawMessage `json:"value,omitempty"`
	Forwarded bool            `json:"forwarded,omitempty"`
}

type reply struct {
	Type  string `json:"type"`
	Value any    `json:"value"`
	Error string `json:"error,omitempty"`
}

// A machine is the replicated state.
type machine struct {
	mutex  sync.Mutex
	values map[string]json.RawMessage
}

func (m *machine) Save() ([]byte, error) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return json.Marshal(m.values)
}

func (m *machine) Recovery(saved []byte) error {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	clear(m.values)
	return json.Unmarshal(saved, &m.values)
}

func (r *request) CommandName() string {
	return "request"
}

func (r *request) Apply(context raft.Context) (any, error) {
	m := context.Server().StateMachine().(*machine)
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if r.F != "txn" {
		if r.F == "write" {
			m.values[string(r.Key)] = r.Value
		}
		return m.values[string(r.Key)], nil
	}
	// A step is [function, key, value].
	var steps [][3]json.RawMessage
	must(json.Unmarshal(r.Value, &steps))
	for i, step := range steps {
		key := string(step[1])
		switch string(step[0]) {
		case `"r"`:
			steps[i][2] = m.values[key]
		case `"w"`:
			m.values[key] = step[2]
		case `"append"`:
			m.values[key] = appendTo(m.values[key], step[2])
		}
	}
	return steps, nil
}

func appendTo(list, element json.RawMessage) json.RawMessage {
	var elements []json.RawMessage
	if list != nil {
		must(json.Unmarshal(list, &elements))
	}
	longer, err := json.Marshal(append(elements, element))
	must(err)
	return longer
}

// answer says "fail" only if the request entered no log.
func answer(server raft.Server, addresses map[string]string, req request) reply {
	value, err := server.Do(&req)
	if err == nil {
		return reply{Type: "ok", Value: value}
	}
	if err != raft.NotLeaderError {
		return reply{Type: "info", Error: "raft: " + err.Error()}
	}
	leader, isKnown := addresses[server.Leader()]
	if req.Forwarded || !isKnown {
		return reply{Type: "fail", Error: "not-leader"}
	}
	return forward(leader, req)
}

func forward(address string, req request) reply {
	connection, err := net.DialTimeout("tcp", address, forwardTimeout)
	if err != nil {
		return reply{Type: "fail", Error: "leader-unreachable"}
	}
	defer connection.Close()
	connection.SetDeadline(time.Now().Add(forwardTimeout))
	req.Forwarded = true
	var result reply
	if json.NewEncoder(connection).Encode(req) != nil || json.NewDecoder(connection).Decode(&result) != nil {
		return reply{Type: "info", Error: "no-answer"}
	}
	return result
}

// raftAddress gives the port after the one for clients.
func raftAddress(address string) string {
	host, port, _ := strings.Cut(address, ":")
	number, err := strconv.Atoi(port)
	must(err)
	return net.JoinHostPort(host, strconv.Itoa(number+1))
}

func start(name string, addresses map[string]string, directory string) raft.Server {
	raft.RegisterCommand(&request{})
	transporter := raft.NewHTTPTransporter("/raft", electionTimeout)
	state := &machine{values: map[string]json.RawMessage{}}
	own := raftAddress(addresses[name])
	server, err := raft.NewServer(name, directory, transporter, state, nil, "http://"+own)
	must(err)
	server.SetElectionTimeout(electionTimeout)
	server.SetHeartbeatInterval(heartbeatInterval)
	server.AddEventListener(raft.StateChangeEventType, func(event raft.Event) { log.Println("became", event.Value()) })
	if err := server.LoadSnapshot(); !os.IsNotExist(err) {
		must(err)
	}
	must(server.Init())
	for peer, address := range addresses {
		must(server.AddPeer(peer, "http://"+raftAddress(address)))
	}
	must(server.Start())

	mux := http.NewServeMux()
	transporter.Install(server, mux)
	go func() { must(http.ListenAndServe(own, mux)) }()

	// The first node founds the cluster, once.
	if name == "n1" && server.IsLogEmpty() && server.CommitIndex() == 0 {
		go server.Do(&raft.DefaultJoinCommand{Name: name, ConnectionString: "http://" + own})
	}
	return server
}

func main() {
	name := os.Args[1]
	addresses := map[string]string{}
	for _, peer := range strings.Split(os.Args[2], ",") {
		node, address, _ := strings.Cut(peer, "=")
		addresses[node] = address
	}
	server := start(name, addresses, os.Args[3])
	listener, err := net.Listen("tcp", addresses[name])
	must(err)
	for {
		connection, err := listener.Accept()
		must(err)
		go func() {
			defer connection.Close()
			var req request
			if json.NewDecoder(connection).Decode(&req) == nil {
				json.NewEncoder(connection).Encode(answer(server, addresses, req))
			}
		}()
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
