// Raftstore is a small key-value store on hashicorp/raft, with seeded bugs that can be switched on: see ../README.md.
//
//	raftstore serve [--mistake NAME] [--reads session] [--data DIRECTORY] NODE PEERS
//	raftstore client [--mistake NAME] [--reads session] [--operations read,write]
//	raftstore leader HOST:PORT
//
// PEERS is "n1=10.0.0.1:7000,n2=…". Clients use that port, and Raft uses the next one.
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"time"
)

// The seeded bugs. ../mistakes.toml has the report that each is taken from.
const (
	unconfirmedRead    = "unconfirmed-read"
	readBeforeBarrier  = "read-before-barrier"
	wallClockLease     = "wall-clock-lease"
	ackByPosition      = "ack-by-position"
	unknownAsFailure   = "unknown-as-failure"
	blindRetry         = "blind-retry"
	termNotSaved       = "term-not-saved"
	voteIgnoresLog     = "vote-ignores-log"
	liveSnapshot       = "live-snapshot"
	snapshotSkipped    = "snapshot-skipped"
	indexSavedFirst    = "index-saved-first"
	logNotSynced       = "log-not-synced"
	snapshotNotSynced  = "snapshot-not-synced"
	readDuringRecovery = "read-during-recovery"
	tokenForgotten     = "token-forgotten"
	tornTailFatal      = "torn-tail-fatal"
	directoryNotSynced    = "directory-not-synced"
	writeErrorIgnored  = "write-error-ignored"
	snapshotMerged     = "snapshot-merged"
	longLineEndsLog    = "long-line-ends-log"
	loneNodeSavesLate  = "lone-node-saves-late"
	logEmptiedAtStart  = "log-emptied-at-start"
	emptyFileFatal     = "empty-file-fatal"
)

var mistakes = []string{
	unconfirmedRead, readBeforeBarrier, wallClockLease, ackByPosition, unknownAsFailure, blindRetry, termNotSaved,
	voteIgnoresLog, liveSnapshot, snapshotSkipped, indexSavedFirst, logNotSynced, snapshotNotSynced, readDuringRecovery,
	tokenForgotten, tornTailFatal, directoryNotSynced, writeErrorIgnored, snapshotMerged, longLineEndsLog, loneNodeSavesLate,
	logEmptiedAtStart, emptyFileFatal,
}

var (
	mistake = flag.String("mistake", "", "the mistake to switch on; none by default")
	funnel  = flag.String("funnel", "", "a directory in which to record that the mistake was triggered")
	reads   = flag.String("reads", "linearizable", "what reads promise: linearizable or session")
	data    = flag.String("data", "", "the data directory; without it, data is kept only in memory")
	offered = flag.String("operations", "read,write,cas,delete,txn,large-value", "the operations that the client offers")
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("say what to do: serve, client or leader")
	}
	must(flag.CommandLine.Parse(os.Args[2:]))
	if *mistake != "" && !slices.Contains(mistakes, *mistake) {
		log.Fatalf("there is no mistake %q; there are %v", *mistake, mistakes)
	}
	if *reads != "linearizable" && *reads != "session" {
		log.Fatalf("--reads is linearizable or session, not %q", *reads)
	}
	switch {
	case os.Args[1] == "serve" && flag.NArg() == 2:
		serve(flag.Arg(0), flag.Arg(1))
	case os.Args[1] == "client" && flag.NArg() == 0:
		runClient()
	case os.Args[1] == "leader" && flag.NArg() == 1:
		fmt.Println(call(flag.Arg(0), request{F: "status"}, time.Now().Add(200*time.Millisecond)).Leader)
	default:
		log.Fatal("usage: raftstore serve [OPTIONS] NODE PEERS | client [OPTIONS] | leader HOST:PORT")
	}
}

// must ends the process after an error. A node that cannot write to its disk must not go on.
func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
