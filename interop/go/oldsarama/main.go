// Command oldsarama runs Sarama 1.38, whose defaults send API versions that Apache Kafka 4 has removed.
//
//	oldsarama ADDRESS defaults    administers a topic, produces, consumes in a group and commits
//	oldsarama ADDRESS too-old     produces one record as a client of Kafka 0.10, and prints the error
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/Shopify/sarama"
)

const (
	topic   = "orders"
	group   = "billing"
	records = 20
)

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

// config has Sarama's default Kafka version. A synchronous producer and a group that starts at the first record need
// the other two settings.
func config() *sarama.Config {
	settings := sarama.NewConfig()
	settings.Producer.Return.Successes = true
	settings.Consumer.Offsets.Initial = sarama.OffsetOldest
	return settings
}

// member prints and marks the values of its claim, and ends its session after the wanted number.
type member struct {
	wanted int
	done   context.CancelFunc
}

func (*member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m *member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		fmt.Println("consumed", string(message.Value))
		session.MarkMessage(message, "")
		if m.wanted--; m.wanted == 0 {
			m.done()
			break
		}
	}
	return nil
}

// consume joins the group, reads this many records, and commits as it leaves.
func consume(brokers []string, count int) {
	consumer := must(sarama.NewConsumerGroup(brokers, group, config()))
	session, done := context.WithCancel(context.Background())
	handler := &member{wanted: count, done: done}
	for session.Err() == nil {
		if err := consumer.Consume(session, []string{topic}, handler); err != nil {
			log.Print(err)
			time.Sleep(100 * time.Millisecond)
		}
	}
	check(consumer.Close())
}

func defaults(brokers []string) {
	admin := must(sarama.NewClusterAdmin(brokers, config()))
	retention := "86400000"
	detail := sarama.TopicDetail{NumPartitions: 1, ReplicationFactor: 1, ConfigEntries: map[string]*string{"retention.ms": &retention}}
	check(admin.CreateTopic(topic, &detail, false))
	// Sarama lists the keys that DescribeConfigs does not mark as defaults.
	entries := must(admin.ListTopics())[topic].ConfigEntries
	fmt.Println("retention.ms", *entries["retention.ms"], "cleanup.policy is listed", entries["cleanup.policy"] != nil)

	producer := must(sarama.NewSyncProducer(brokers, config()))
	for number := range records {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder(fmt.Sprint(number))})
		check(err)
	}

	// The second member continues at the commit of the first.
	consume(brokers, records/2)
	consume(brokers, records/2)
	committed := must(admin.ListConsumerGroupOffsets(group, map[string][]int32{topic: {0}}))
	fmt.Println("committed", committed.GetBlock(topic, 0).Offset)
	check(admin.DeleteTopic(topic))
}

func tooOld(brokers []string) {
	settings := config()
	settings.ClientID = "legacy-producer"
	settings.Version = sarama.V0_10_2_0
	producer := must(sarama.NewSyncProducer(brokers, settings))
	_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder("lost")})
	fmt.Println("failed", err != nil)
}

func main() {
	scenarios := map[string]func([]string){"defaults": defaults, "too-old": tooOld}
	scenarios[os.Args[2]](os.Args[1:2])
}
