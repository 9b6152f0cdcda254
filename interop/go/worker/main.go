// A franz-go share consumer for the queues suite. ../../queues/workers.py describes its arguments and output.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func status(record *kgo.Record) kgo.AckStatus {
	action, _, _ := strings.Cut(string(record.Value), "-")
	switch {
	case action == "reject":
		return kgo.AckReject
	case action == "fail", action == "retry" && record.DeliveryCount() == 1:
		return kgo.AckRelease
	default:
		return kgo.AckAccept
	}
}

func main() {
	var failed atomic.Bool
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ConsumeTopics(os.Args[2]),
		kgo.ShareGroup(os.Args[2]),
		kgo.FetchMaxWait(100*time.Millisecond),
		kgo.MetadataMinAge(200*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			for _, result := range results {
				if result.Err != nil {
					failed.Store(true)
				}
			}
		}),
	)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		failed.Store(false)
		for _, record := range fetches.Records() {
			fmt.Printf("got %s %d\n", record.Value, record.DeliveryCount())
			record.Ack(status(record))
		}
		if client.FlushAcks(context.Background()) != nil || failed.Load() {
			continue
		}
		for _, record := range fetches.Records() {
			if status(record) != kgo.AckRelease {
				fmt.Printf("done %s %d\n", record.Value, record.DeliveryCount())
			}
		}
	}
}
