// Checks the histories of jepsen/run with Porcupine, a linearizability checker that is not our own.
package main

import (
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
)

// The exit codes, as those of jepsen/run.
const (
	valid   = 0
	invalid = 1
	unknown = 3
)

func main() {
	limit := flag.Duration("limit", time.Minute, "maximum time per history")
	flag.Usage = func() {
		fmt.Fprintln(os.Stderr, "usage: jepsen/porcupine/run [--limit DURATION] HISTORY.jsonl...")
		flag.PrintDefaults()
	}
	flag.Parse()
	if flag.NArg() == 0 {
		flag.Usage()
		os.Exit(unknown)
	}
	os.Exit(run(flag.Args(), *limit, os.Stdout))
}

// run prints one line per history, and returns the exit code of the worst one.
func run(paths []string, limit time.Duration, out io.Writer) int {
	worst := valid
	for _, path := range paths {
		code, reason := judge(path, limit)
		verdict := map[int]string{valid: "valid", invalid: "invalid", unknown: "unknown"}[code]
		fmt.Fprintf(out, "%-11s %s: %s\n", verdict, path, reason)
		if code != valid && worst != invalid {
			worst = code
		}
	}
	return worst
}

func judge(path string, limit time.Duration) (code int, reason string) {
	file, err := os.Open(path)
	if err != nil {
		return unknown, err.Error()
	}
	defer file.Close()
	calls, err := readHistory(file)
	if err != nil {
		return unknown, err.Error()
	}
	found := check(calls, limit)
	reason = fmt.Sprintf("Porcupine decided %d of %d keys", found.decided, found.keys)
	switch {
	case len(found.violations) > 0:
		return invalid, reason + "; not linearizable: " + strings.Join(found.violations, ", ")
	case found.decided == 0:
		return unknown, reason
	}
	return valid, reason
}
