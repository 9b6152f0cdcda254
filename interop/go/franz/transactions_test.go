package franz

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"vltava/interop/check"
)

// committed returns the values of one partition that a reader of committed records sees, up to the last stable offset.
func committed(ctx context.Context, t *testing.T, name string, partition int32) []string {
	t.Helper()
	ends, err := admin(t).ListCommittedOffsets(ctx, name)
	check.OK(t, err)
	end, _ := ends.Lookup(name, partition)
	it := client(t, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{name: {partition: kgo.NewOffset().AtStart()}}))
	var values []string
	for at := int64(0); at < end.Offset; {
		fetches := it.PollFetches(ctx)
		fetches.EachError(func(name string, partition int32, err error) { t.Fatalf("%s-%d: %v", name, partition, err) })
		for _, record := range fetches.Records() {
			at = record.Offset + 1
			if !record.Attrs.IsControl() {
				values = append(values, string(record.Value))
			}
		}
	}
	return values
}

func awaitCommitted(ctx context.Context, t *testing.T, name string, partition int32, wanted ...string) {
	t.Helper()
	check.Eventually(t, "committed records", func() string {
		if got := committed(ctx, t, name, partition); strings.Join(got, " ") != strings.Join(wanted, " ") {
			return fmt.Sprintf("want %v, got %v", wanted, got)
		}
		return ""
	})
}

func transactional(t *testing.T, id string) *kgo.Client {
	return client(t, kgo.TransactionalID(id), kgo.RecordPartitioner(kgo.ManualPartitioner()))
}

func TestTransactionsCommitAndAbort(t *testing.T) {
	ctx := check.Start(t)
	name := topic(ctx, t, 2)
	it := transactional(t, check.Fresh("id"))
	var wanted []string
	for round := range 6 {
		check.OK(t, it.BeginTransaction())
		value := fmt.Sprintf("round-%d", round)
		for partition := range int32(2) {
			check.OK(t, it.ProduceSync(ctx, &kgo.Record{Topic: name, Partition: partition, Value: []byte(value)}).FirstErr())
		}
		end := kgo.TryAbort
		if round%3 != 1 {
			end = kgo.TryCommit
			wanted = append(wanted, value)
		}
		check.OK(t, it.EndTransaction(ctx, end))
	}
	for partition := range int32(2) {
		awaitCommitted(ctx, t, name, partition, wanted...)
	}
}

func TestASecondProducerFencesTheFirst(t *testing.T) {
	ctx := check.Start(t)
	name, id := topic(ctx, t, 1), check.Fresh("id")
	first := transactional(t, id)
	check.OK(t, first.BeginTransaction())
	check.OK(t, first.ProduceSync(ctx, &kgo.Record{Topic: name, Value: []byte("left open")}).FirstErr())
	second := transactional(t, id)
	check.OK(t, second.BeginTransaction())
	check.OK(t, second.ProduceSync(ctx, &kgo.Record{Topic: name, Value: []byte("second")}).FirstErr())
	check.OK(t, second.EndTransaction(ctx, kgo.TryCommit))
	if err := first.ProduceSync(ctx, &kgo.Record{Topic: name, Value: []byte("too late")}).FirstErr(); err == nil {
		t.Fatal("the fenced producer wrote")
	}
	awaitCommitted(ctx, t, name, 0, "second")
}

func TestAGroupSessionCopiesExactlyOnce(t *testing.T) {
	ctx := check.Start(t)
	input, output, group := topic(ctx, t, 1), topic(ctx, t, 1), check.Fresh("group")
	produce(ctx, t, input, 0, 50)
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(check.Bootstrap(t)), kgo.TransactionalID(check.Fresh("id")),
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(input), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(check.Outlasting(6*time.Second)), kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.RequireStableFetchOffsets())
	check.OK(t, err)
	defer session.Close()
	var wanted []string
	for round := 0; len(wanted) < 50; round++ {
		records := session.Client().PollRecords(ctx, 7).Records()
		if len(records) == 0 {
			continue
		}
		check.OK(t, session.Begin())
		for _, record := range records {
			session.Produce(ctx, &kgo.Record{Topic: output, Value: record.Value}, nil)
		}
		commits := kgo.TransactionEndTry(round%4 != 2)
		ended, err := session.End(ctx, commits)
		check.OK(t, err)
		check.Same(t, "committed", bool(commits), ended)
		if ended {
			for range records {
				wanted = append(wanted, fmt.Sprintf("value-%d", len(wanted)))
			}
		}
	}
	awaitCommitted(ctx, t, output, 0, wanted...)
	// The marker may reach the group's partition after it has reached the output.
	it := admin(t)
	check.Eventually(t, "the group is at offset 50", func() string {
		offsets, err := it.FetchOffsets(ctx, group)
		check.OK(t, err)
		if at, _ := offsets.Lookup(input, 0); at.At != 50 {
			return fmt.Sprintf("offset %d", at.At)
		}
		return ""
	})
}

func TestTransactionsAreListedAndDescribed(t *testing.T) {
	ctx := check.Start(t)
	name, id, it := topic(ctx, t, 1), check.Fresh("id"), admin(t)
	producer := transactional(t, id)
	check.OK(t, producer.BeginTransaction())
	check.OK(t, producer.ProduceSync(ctx, &kgo.Record{Topic: name, Value: []byte("open")}).FirstErr())
	described, err := it.DescribeTransactions(ctx, id)
	check.OK(t, err)
	check.Same(t, "state", "Ongoing", described[id].State)
	check.Same(t, "topics", 1, len(described[id].Topics))
	listed, err := it.ListTransactions(ctx, nil, []string{"Ongoing"})
	check.OK(t, err)
	check.Same(t, "listed", described[id].ProducerID, listed[id].ProducerID)
	var set kadm.TopicsSet
	set.Add(name, 0)
	producers, err := it.DescribeProducers(ctx, set)
	check.OK(t, err)
	check.Same(t, "open since", 0, producers[name].Partitions[0].ActiveProducers.Sorted()[0].CurrentTxnStartOffset)
	check.OK(t, producer.EndTransaction(ctx, kgo.TryAbort))
}
