// Locks compares the handovers per second of one contended lock: Client.Lock on three nodes of Tenure,
// and the mutex of etcd's concurrency package on three members. Start it with `scripts/bench --locks`.
//
// Both clusters sync to disk, and the critical section is empty. Each contender is a goroutine, and with
// etcd has a session of its own. The runs are interleaved, and each figure is a median. A ratio
// also has its quartiles.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// A contender takes the lock, calls held, and releases the lock.
type contender func(ctx context.Context, held func()) error

// A system makes the contenders for one lock. The function that it returns frees them.
type system func(key string, count int) ([]contender, func(), error)

var (
	etcdBinary   = flag.String("etcd", "etcd", "the etcd `binary`")
	beforeBinary = flag.String("before", "", "another tenure `binary` to compare with")
	duration     = flag.Duration("duration", 5*time.Second, "the time of one run")
	rounds       = flag.Int("rounds", 3, "runs per system and number of contenders")
)

func main() {
	flag.Parse()
	if *duration < time.Millisecond || *rounds < 1 || flag.NArg() > 0 {
		log.Fatal("-duration must be at least 1ms, -rounds at least 1, and there are no other arguments")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := compare(ctx); err != nil {
		log.Fatal(err)
	}
}

func compare(ctx context.Context) error {
	etcd, err := startEtcd(ctx, *etcdBinary)
	if err != nil {
		return err
	}
	defer etcd.stop()
	ours, err := startTenure("")
	if err != nil {
		return err
	}
	defer ours.stop()
	systems := []system{ours.contenders, etcd.contenders}
	header := fmt.Sprintf("| contenders | Tenure, handovers/s | etcd %s | ratio |", etcd.version)
	if *beforeBinary != "" {
		before, err := startTenure(*beforeBinary)
		if err != nil {
			return err
		}
		defer before.stop()
		systems, header = append(systems, before.contenders), header+" Tenure before | ratio |"
	}

	fmt.Printf("%s\n|%s\n", header, strings.Repeat("---|", 2*len(systems)))
	for _, count := range []int{1, 8, 256} {
		rates := make([][]float64, len(systems))
		for round := range *rounds {
			for turn := range systems {
				// No system always follows the same one.
				i := turn
				if round%2 == 1 {
					i = len(systems) - 1 - turn
				}
				rate, err := measure(ctx, systems[i], fmt.Sprintf("lock-%d-%d", count, round), count)
				if err != nil {
					return err
				}
				rates[i] = append(rates[i], rate)
			}
		}
		fmt.Printf("| %d | %.0f |", count, quantile(rates[0], 0.5))
		for _, other := range rates[1:] {
			fmt.Printf(" %.0f | %s |", quantile(other, 0.5), ratio(rates[0], other))
		}
		fmt.Println()
	}
	return nil
}

// ratio compares the rates within each round, because the machine's speed changes between rounds.
func ratio(ours, other []float64) string {
	ratios := make([]float64, len(ours))
	for round := range ours {
		ratios[round] = ours[round] / other[round]
	}
	return fmt.Sprintf("%.2f (%.2f to %.2f)", quantile(ratios, 0.5), quantile(ratios, 0.25), quantile(ratios, 0.75))
}

// measure returns the handovers per second. The time starts once each contender has had a turn, so that
// all connections are open and the queue is full.
func measure(ctx context.Context, of system, key string, count int) (float64, error) {
	contenders, free, err := of(key, count)
	if err != nil {
		return 0, err
	}
	defer free()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var turns, holders, cold atomic.Int64
	var isOver atomic.Bool
	var running sync.WaitGroup
	warm := make(chan struct{})
	cold.Store(int64(count))
	held := func() {
		if holders.Add(1) > 1 {
			fail(errors.New("two contenders held the lock at once"))
		}
		turns.Add(1)
		holders.Add(-1)
	}
	for _, lock := range contenders {
		running.Go(func() {
			for isFirst := true; !isOver.Load() && ctx.Err() == nil; isFirst = false {
				if err := lock(ctx, held); err != nil {
					fail(err)
				} else if isFirst && cold.Add(-1) == 0 {
					close(warm)
				}
			}
		})
	}
	select {
	case <-warm:
	case <-ctx.Done():
	}
	before, began := turns.Load(), time.Now()
	select {
	case <-time.After(*duration):
	case <-ctx.Done():
	}
	rate := float64(turns.Load()-before) / time.Since(began).Seconds()
	isOver.Store(true)
	running.Wait()
	return rate, context.Cause(ctx)
}

func quantile(all []float64, part float64) float64 {
	return slices.Sorted(slices.Values(all))[int(part*float64(len(all)))]
}
