package main

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
)

// The directory --funnel records whether a bug that was missed had been triggered. The harness never reads it.

var markOnce sync.Once

// markIf records, once per process, that the seeded bug has changed an outcome.
func markIf(isTriggered bool) {
	if *funnel == "" || !isTriggered {
		return
	}
	markOnce.Do(func() {
		file, err := os.OpenFile(filepath.Join(*funnel, "triggered.txt"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
		must(err)
		fmt.Fprintln(file, *data)
		must(file.Close())
	})
}

// durableFile holds the last index that this node has reported as durable. No fault reaches it.
var durableFile *os.File

// checkRecovered marks a start that has lost durable entries. Call it before rememberDurable.
func checkRecovered(index uint64) {
	if *funnel == "" {
		return
	}
	path := filepath.Join(*funnel, url.PathEscape(*data))
	content, _ := os.ReadFile(path) // it is missing at the first start
	durable, _ := strconv.ParseUint(strings.TrimSpace(string(content)), 10, 64)
	markIf(index < durable)
	var err error
	durableFile, err = os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644)
	must(err)
}

func rememberDurable(index uint64) {
	if durableFile != nil {
		_, err := durableFile.WriteAt(fmt.Appendf(nil, "%20d", index), 0)
		must(err)
	}
}
