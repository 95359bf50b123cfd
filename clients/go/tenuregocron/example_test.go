package tenuregocron_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"

	"tenure"
	"tenure/internal/dev"
	"tenure/tenuregocron"
)

// TestMain gives the examples a cluster, or runs an instance of the service.
func TestMain(m *testing.M) {
	if os.Getenv("INSTANCE") != "" {
		serve()
		return
	}
	cluster := must(dev.StartInMemory("", 1))
	defer cluster.Stop()
	client = must(tenure.NewClient(tenure.Config{Endpoints: cluster.Endpoints(), IgnoreEnvironment: true}))
	m.Run()
}

var client *tenure.Client

func ExampleNewLocker() {
	sent := make(chan bool)
	sendReport := func(context.Context) error { sent <- true; return nil }

	locker, err := tenuregocron.NewLocker(client, "cron", 50*time.Minute, tenuregocron.WithPeriod(time.Hour),
		tenuregocron.OnOutage(func(job string, err error) { log.Printf("%s was skipped: %v", job, err) }))
	if err != nil {
		log.Fatal(err)
	}
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker))
	if err != nil {
		log.Fatal(err)
	}
	defer scheduler.Shutdown()
	job, err := scheduler.NewJob(gocron.CronJob("0 * * * *", false), locker.Task("report", sendReport), gocron.WithName("report"))
	if err != nil {
		log.Fatal(err)
	}
	scheduler.Start()

	job.RunNow()
	fmt.Println(<-sent)
	// Output: true
}

func ExampleNewElector() {
	elector := tenuregocron.NewElector(client, "cron", "leader")
	defer elector.Close()
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedElector(elector))
	if err != nil {
		log.Fatal(err)
	}
	defer scheduler.Shutdown()

	leads := make(chan bool)
	task := gocron.NewTask(func() { leads <- elector.Lease() != nil })
	scheduler.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), task)
	scheduler.Start()
	fmt.Println(<-leads)
	// Output: true
}
