// franz-go's producers and group members for the suite of unusual settings. ../../unusual/programs.py describes the
// input and the output.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

const (
	pause = 500 * time.Millisecond
	// The gap between the records of a burst, which puts each into a request of its own.
	gap = 10 * time.Millisecond
)

var burst = []string{"busy", "busy", "busy", "wide"}

// task is one client, which may be replaced after errors.
type task struct {
	settings     map[string]string
	running      context.Context
	records      int
	transactions int
}

func (t *task) duration(key string) time.Duration {
	milliseconds, err := strconv.Atoi(t.settings[key])
	if err != nil {
		log.Fatal(err)
	}
	return time.Duration(milliseconds) * time.Millisecond
}

func (t *task) report(text string) {
	fmt.Println(t.settings["name"], strings.ReplaceAll(text, "\n", " "))
}

func (t *task) reportError(err error) {
	kind := "other"
	var code *kerr.Error
	if errors.As(err, &code) {
		kind = code.Message
	}
	t.report(fmt.Sprintf("error %s %v", kind, err))
}

func (t *task) newRecord(topic string) *kgo.Record {
	value := fmt.Appendf(nil, "%s/%s/%d", topic, t.settings["name"], t.records)
	t.records++
	return &kgo.Record{Topic: topic, Key: value, Value: value}
}

func (t *task) newClient(more ...kgo.Opt) *kgo.Client {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(t.settings["bootstrap"], ",")...),
		kgo.ClientID(t.settings["name"]),
		kgo.RequestTimeoutOverhead(t.duration("request_timeout_ms")),
		kgo.ProduceRequestTimeout(t.duration("request_timeout_ms")),
		kgo.ProducerLinger(0),
		kgo.MetadataMinAge(pause),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, func() string { return t.settings["name"] + " " })),
	}
	if t.settings["reauthenticates"] == "true" {
		options = append(options, kgo.SASL(plain.Auth{User: "client", Pass: "secret"}.AsMechanism()))
	}
	client, err := kgo.NewClient(append(options, more...)...)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func (t *task) produce() error {
	var options []kgo.Opt
	// Only a producer without idempotence can limit its requests in flight.
	if t.settings["max_in_flight"] == "1" {
		options = append(options, kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(1))
	}
	client := t.newClient(options...)
	defer client.Close()
	for t.running.Err() == nil {
		for _, topic := range burst {
			client.Produce(context.Background(), t.newRecord(topic), func(record *kgo.Record, err error) {
				if err != nil {
					t.reportError(err)
				} else {
					t.report("acknowledged " + string(record.Value))
				}
			})
			time.Sleep(gap)
		}
		if err := client.Flush(context.Background()); err != nil {
			return err
		}
		time.Sleep(pause)
	}
	return nil
}

// transact sends no offsets, because franz-go does that only for a group member.
func (t *task) transact() error {
	client := t.newClient(kgo.TransactionalID(t.settings["name"]))
	defer client.Close()
	for t.running.Err() == nil {
		number := t.transactions
		t.transactions++
		record := t.newRecord("busy")
		if err := client.BeginTransaction(); err != nil {
			return err
		}
		if err := client.ProduceSync(context.Background(), record).FirstErr(); err != nil {
			return err
		}
		if number == 2 {
			time.Sleep(t.duration("idle_ms"))
		}
		commits := number%4 != 3
		if err := client.EndTransaction(context.Background(), kgo.TransactionEndTry(commits)); err != nil {
			return err
		}
		if commits {
			t.report("acknowledged " + string(record.Value))
		} else {
			t.report("aborted " + string(record.Value))
		}
		// Every other transaction begins while the previous one is completing.
		if number%2 == 1 {
			time.Sleep(pause)
		}
	}
	return nil
}

func (t *task) memberOptions() []kgo.Opt {
	options := []kgo.Opt{
		kgo.ConsumerGroup(t.settings["group"]),
		kgo.ConsumeTopics(t.settings["topic"]),
		kgo.SessionTimeout(30 * time.Second),
		kgo.HeartbeatInterval(t.duration("heartbeat_ms")),
		// franz-go rejects a shorter wait.
		kgo.FetchMaxWait(max(t.duration("fetch_wait_ms"), 10*time.Millisecond)),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			if len(partitions) > 0 {
				t.report("assigned")
			}
		}),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			if len(partitions) > 0 {
				t.report("lost")
			}
		}),
	}
	if t.settings["is_static"] == "true" {
		options = append(options, kgo.InstanceID(t.settings["name"]))
	}
	if t.settings["topic"] == "wide" {
		options = append(options, kgo.DisableFetchSessions())
	}
	return options
}

func (t *task) consume() error {
	client := t.newClient(t.memberOptions()...)
	defer client.Close()
	for t.running.Err() == nil {
		fetches := client.PollFetches(t.running)
		fetches.EachError(func(_ string, _ int32, err error) {
			if t.running.Err() == nil {
				t.reportError(err)
			}
		})
		fetches.EachRecord(func(record *kgo.Record) { t.report("consumed " + string(record.Value)) })
		if fetches.NumRecords() == 0 {
			continue
		}
		if err := client.CommitUncommittedOffsets(context.Background()); err != nil {
			t.reportError(err)
		} else {
			t.report("committed")
		}
		time.Sleep(pause)
	}
	return nil
}

func (t *task) run() {
	roles := map[string]func() error{"producer": t.produce, "transactional": t.transact, "member": t.consume}
	for t.running.Err() == nil {
		if err := roles[t.settings["role"]](); err != nil {
			t.reportError(err)
			time.Sleep(pause)
		}
	}
	t.report("stopped")
}

func main() {
	stops := map[string]context.CancelFunc{}
	input := bufio.NewScanner(os.Stdin)
	for input.Scan() {
		words := strings.Fields(input.Text())
		if words[0] == "stop" {
			stops[words[1]]()
			continue
		}
		settings := map[string]string{}
		for _, pair := range words[1:] {
			key, value, _ := strings.Cut(pair, "=")
			settings[key] = value
		}
		running, stop := context.WithCancel(context.Background())
		stops[settings["name"]] = stop
		go (&task{settings: settings, running: running}).run()
	}
}
