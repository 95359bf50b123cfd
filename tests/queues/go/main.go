// A Kafka consumer that packs each order once.
//
// Kafka has no retry limit, so a message goes to the topic orders-dead after three failures. Create
// that topic and orders first. Only the message's key and value are copied, so add its headers if
// you need them. After a consumer is killed, Kafka reassigns its partitions when the session
// timeout has passed. franz-go sends its heartbeats in the background, so no timeout bounds the
// wait.
package main

import (
	"context"
	"errors"
	"log"
	"os/signal"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"tenure"
)

func main() {
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	client, err := tenure.NewClient(tenure.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	// With AutoCommitMarks, a record that is only fetched is not committed.
	kafka, err := kgo.NewClient(kgo.SeedBrokers("localhost:9092"), kgo.ConsumerGroup("packers"), kgo.ConsumeTopics("orders"), kgo.AutoCommitMarks())
	if err != nil {
		log.Fatal(err)
	}
	defer kafka.Close() // commits the marked records
	for running.Err() == nil {
		for _, record := range kafka.PollFetches(running).Records() {
			if !handle(running, client, kafka, record) {
				return
			}
			kafka.MarkCommitRecords(record)
		}
	}
}

// handle reports whether the record is done or dead-lettered.
func handle(running context.Context, client *tenure.Client, kafka *kgo.Client, record *kgo.Record) bool {
	for failures := 0; failures < 3; {
		if running.Err() != nil {
			return false
		}
		err := consume(client, record.Value)
		if err == nil {
			return true
		} else if errors.Is(err, tenure.ErrFingerprintMismatch) {
			break
		} else if !errors.Is(err, tenure.ErrRetryLater) {
			log.Print(err)
			failures++
			time.Sleep(time.Second)
		}
	}
	dead := &kgo.Record{Topic: "orders-dead", Key: record.Key, Value: record.Value}
	err := kafka.ProduceSync(running, dead).FirstErr()
	if err != nil && running.Err() == nil {
		log.Panicf("cannot write to %s: %v", dead.Topic, err)
	}
	return err == nil
}

func consume(client *tenure.Client, value []byte) error {
	order, err := parse(value)
	if err != nil {
		return err
	}
	action := func(ctx context.Context, lease *tenure.Lease) error { return pack(ctx, order, lease) }
	_, err = tenure.Consume(context.Background(), client, "packing", order.ID, action, tenure.WithWait(5*time.Second))
	return err
}
