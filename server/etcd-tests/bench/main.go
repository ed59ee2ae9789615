// Command bench compares three nodes of Quorate with three nodes of etcd through etcd's Go client,
// and prints a table. `cargo xtask peers --parts etcd-api` runs it.
//
// Each round has new clusters. Each load runs on both within seconds, and the order alternates. A
// figure is the median of the rounds, and a ratio the median of the rounds' ratios.
package main

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"quorate/etcd-tests/cluster"
)

var (
	rounds   = flag.Int("rounds", 3, "number of rounds")
	duration = flag.Duration("duration", 3*time.Second, "duration of each measurement")
	objects  = flag.Int("objects", 50_000, "number of keys of 2 KB that are listed")
	only     = flag.String("only", "", "measure only rows whose name contains this text")
	folder   = flag.String("folder", "", "where the nodes keep their data")
)

// row is one measurement. Its target is the ratio of Quorate's figure to etcd's.
type row struct {
	name          string
	target        float64
	lowerIsBetter bool
	measure       func(*system) float64
}

// Memory comes first, because the later loads leave history behind.
var rows = []row{
	{"resident memory of a node with the objects, MB", 0.75, true, (*system).memory},
	{"its peak while three clients list them, MB", 0.4, true, (*system).peakMemory},
	{"list in pages of 500, keys/s", 3.5, false, (*system).listPages},
	{"list in one Range, keys/s", 1.2, false, (*system).listWhole},
	{"count_only of the objects, calls/s", 10, false, (*system).count},
	{"linearizable Range of one key, 64 open, calls/s", 1.8, false, (*system).read},
	{"Put of 100 B, one at a time, calls/s", 1.2, false, func(s *system) float64 { return s.put(1) }},
	{"Put of 100 B, 64 open, calls/s", 2, false, func(s *system) float64 { return s.put(64) }},
	{"Kubernetes' update of 2 KB, 64 open, three watches, calls/s", 2.5, false, (*system).update},
	{"300 watches of one key, one Put at a time, events/s", 1.4, false, func(s *system) float64 { return s.fanOut(1) }},
	{"300 watches of one key, 64 open, events/s", 1.4, false, func(s *system) float64 { return s.fanOut(64) }},
	{"longest gap between writes when the leader is killed, ms", 0.25, true, (*system).gap},
}

func main() {
	flag.Parse()
	rows = slices.DeleteFunc(rows, func(row row) bool { return !strings.Contains(row.name, *only) })

	// The figures by row and system, one for each round.
	figures := make([][2][]float64, len(rows))
	for round := range *rounds {
		measureRound(round, figures)
	}

	fmt.Println("\n| etcd's API | Quorate | etcd 3.7 | ratio | target |\n|---|--:|--:|--:|--:|")
	for at, row := range rows {
		ours := figures[at][0]
		theirs := figures[at][1]
		var ratios []float64
		for round := range ours {
			ratios = append(ratios, ours[round]/theirs[round])
		}

		ratio := median(ratios)
		verdict := ""
		if ratio != row.target && (ratio > row.target) == row.lowerIsBetter {
			verdict = " **missed**"
		}
		fmt.Printf("| %s | %.0f | %.0f | %.2fx | %gx%s |\n",
			row.name, median(ours), median(theirs), ratio, row.target, verdict)
	}
}

func measureRound(round int, figures [][2][]float64) {
	t := &scope{}
	defer t.close()

	options := cluster.Options{Nodes: 3}
	systems := []*system{newSystem(t, cluster.Subject(t, options)), newSystem(t, cluster.Etcd(t, options))}
	for at, row := range rows {
		for _, side := range []int{round % 2, 1 - round%2} {
			figure := row.measure(systems[side])
			figures[at][side] = append(figures[at][side], figure)
			t.Logf("%s: %s: %.0f", row.name, []string{"Quorate", "etcd"}[side], figure)
		}
	}
}

func median(figures []float64) float64 {
	sorted := slices.Sorted(slices.Values(figures))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// scope is a cluster.T outside of tests. A failure ends the program.
type scope struct {
	cleanups []func()
	failed   bool
}

func (s *scope) Helper()                {}
func (s *scope) Failed() bool           { return s.failed }
func (s *scope) Cleanup(cleanup func()) { s.cleanups = append(s.cleanups, cleanup) }

func (s *scope) Logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
}

func (s *scope) Fatalf(format string, args ...any) {
	s.Logf(format, args...)
	s.failed = true
	s.close()
	os.Exit(1)
}

func (s *scope) TempDir() string {
	path, err := os.MkdirTemp(*folder, "etcd-api")
	cluster.Check(s, err)
	s.Cleanup(func() { os.RemoveAll(path) })
	return path
}

func (s *scope) close() {
	for _, cleanup := range slices.Backward(s.cleanups) {
		cleanup()
	}
}
