package vltava.interop;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListTransactionsOptions;
import org.apache.kafka.clients.admin.AbortTransactionSpec;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.junit.jupiter.api.Test;

/** Transactions: all of it or nothing of it, and whoever is fenced writes no more. */
class TransactionsTest {
    private static Producer<String, String> transactional(String id) {
        return transactional(id, Map.of());
    }

    private static Producer<String, String> transactional(String id, Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(Map.of("transactional.id", id));
        settings.putAll(more);
        return Broker.producer(settings);
    }

    private static Consumer<String, String> committedOnly(Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(Map.of("isolation.level", "read_committed"));
        settings.putAll(more);
        return Broker.consumer(settings);
    }

    /** The values of all committed records of a partition, up to the end that a reader of committed records sees. */
    private static List<String> committed(String topic, int partition) {
        var only = List.of(new TopicPartition(topic, partition));
        try (Consumer<String, String> consumer = committedOnly(Map.of())) {
            consumer.assign(only);
            consumer.seekToBeginning(only);
            long end = consumer.endOffsets(only).get(only.get(0));
            List<String> values = new ArrayList<>();
            while (consumer.position(only.get(0)) < end) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                    values.add(record.value());
                }
            }
            return values;
        }
    }

    private static void send(Producer<String, String> producer, String topic, int partition, String... values) {
        for (String value : values) {
            producer.send(new ProducerRecord<>(topic, partition, null, value));
        }
    }

    @Test
    void committed_records_of_all_partitions_are_seen_and_aborted_ones_never() throws Exception {
        String topic = Broker.topic(3);
        try (Producer<String, String> producer = transactional(Broker.fresh("id"))) {
            producer.initTransactions();
            for (int round = 0; round < 10; round++) {
                producer.beginTransaction();
                for (int partition = 0; partition < 3; partition++) {
                    send(producer, topic, partition, "a" + round, "b" + round);
                }
                if (round % 3 == 1) {
                    producer.flush();
                    producer.abortTransaction();
                } else {
                    producer.commitTransaction();
                }
            }
        }
        List<String> expected = new ArrayList<>();
        for (int round = 0; round < 10; round++) {
            if (round % 3 != 1) {
                expected.addAll(List.of("a" + round, "b" + round));
            }
        }
        for (int partition = 0; partition < 3; partition++) {
            int number = partition;
            Broker.eventually("committed records", () -> committed(topic, number), expected::equals);
        }
    }

    @Test
    void records_of_an_open_transaction_wait_for_its_end() throws Exception {
        String topic = Broker.topic(1);
        try (Producer<String, String> producer = transactional(Broker.fresh("id"))) {
            producer.initTransactions();
            producer.beginTransaction();
            send(producer, topic, 0, "open");
            producer.flush();
            Broker.produce(topic, 0, 3, Map.of());
            assertEquals(List.of(), committed(topic, 0));
            assertEquals(4, Broker.read(topic, 0, 4).size());
            producer.commitTransaction();
        }
        Broker.eventually("everything is seen", () -> committed(topic, 0), values ->
                values.equals(List.of("open", "value-0", "value-1", "value-2")));
    }

    @Test
    void a_second_producer_fences_the_first_and_aborts_what_it_left_open() throws Exception {
        String topic = Broker.topic(1);
        String id = Broker.fresh("id");
        try (Producer<String, String> first = transactional(id); Producer<String, String> second = transactional(id)) {
            first.initTransactions();
            first.beginTransaction();
            send(first, topic, 0, "left open");
            first.flush();
            second.initTransactions();
            second.beginTransaction();
            send(second, topic, 0, "second");
            second.commitTransaction();
            send(first, topic, 0, "too late");
            assertThrows(KafkaException.class, first::commitTransaction);
        }
        Broker.eventually("only the second's", () -> committed(topic, 0), values -> values.equals(List.of("second")));
    }

    @Test
    void a_transaction_past_its_timeout_is_aborted_and_its_producer_fenced() throws Exception {
        String topic = Broker.topic(1);
        Map<String, Object> brief = Map.of("transaction.timeout.ms", Broker.outlasting(1_000));
        try (Producer<String, String> producer = transactional(Broker.fresh("id"), brief)) {
            producer.initTransactions();
            producer.beginTransaction();
            send(producer, topic, 0, "forgotten");
            producer.flush();
            Broker.produce(topic, 0, 1, Map.of());
            Broker.eventually("the transaction is aborted", () -> committed(topic, 0), values -> values.equals(List.of("value-0")));
            assertThrows(KafkaException.class, producer::commitTransaction);
        }
    }

    @Test
    void offsets_and_records_of_a_transaction_take_effect_together() throws Exception {
        String input = Broker.topic(1);
        String output = Broker.topic(1);
        String group = Broker.fresh("group");
        Broker.produce(input, 0, 100, Map.of());
        var partition = new TopicPartition(input, 0);
        try (Consumer<String, String> consumer = committedOnly(Map.of("group.id", group, "max.poll.records", 7));
                Producer<String, String> producer = transactional(Broker.fresh("id"))) {
            producer.initTransactions();
            consumer.subscribe(List.of(input));
            int copied = 0;
            int round = 0;
            while (copied < 100) {
                var records = consumer.poll(Duration.ofMillis(200));
                if (records.isEmpty()) {
                    continue;
                }
                producer.beginTransaction();
                long next = 0;
                for (var record : records) {
                    send(producer, output, 0, record.value());
                    next = record.offset() + 1;
                }
                producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(next)), consumer.groupMetadata());
                if (round++ % 3 == 2) {
                    producer.abortTransaction();
                    var standing = consumer.committed(java.util.Set.of(partition)).get(partition);
                    consumer.seek(partition, standing == null ? 0 : standing.offset());
                } else {
                    producer.commitTransaction();
                    copied += records.count();
                    assertEquals(next, consumer.committed(java.util.Set.of(partition)).get(partition).offset());
                }
            }
        }
        List<String> expected = new ArrayList<>();
        for (int i = 0; i < 100; i++) {
            expected.add("value-" + i);
        }
        Broker.eventually("every record once", () -> committed(output, 0), expected::equals);
    }

    @Test
    void tools_describe_and_list_transactions() throws Exception {
        String topic = Broker.topic(2);
        String id = Broker.fresh("id");
        try (Producer<String, String> producer = transactional(id); Admin admin = Broker.admin()) {
            producer.initTransactions();
            producer.beginTransaction();
            send(producer, topic, 0, "x");
            send(producer, topic, 1, "y");
            producer.flush();
            var described = admin.describeTransactions(List.of(id)).description(id).get(Broker.SECONDS, TimeUnit.SECONDS);
            assertEquals(TransactionState.ONGOING, described.state());
            assertEquals(java.util.Set.of(new TopicPartition(topic, 0), new TopicPartition(topic, 1)), described.topicPartitions());
            assertEquals(60_000, described.transactionTimeoutMs());
            assertTrue(described.transactionStartTimeMs().isPresent());
            var open = new ListTransactionsOptions().filterStates(List.of(TransactionState.ONGOING))
                    .filterProducerIds(List.of(described.producerId()));
            var listed = admin.listTransactions(open).all().get(Broker.SECONDS, TimeUnit.SECONDS);
            assertEquals(List.of(id), listed.stream().map(l -> l.transactionalId()).toList());
            var pattern = new ListTransactionsOptions().filterOnTransactionalIdPattern(id.substring(0, id.length() - 1) + ".");
            assertTrue(admin.listTransactions(pattern).all().get(Broker.SECONDS, TimeUnit.SECONDS).stream()
                    .anyMatch(l -> l.transactionalId().equals(id)));
            var old = new ListTransactionsOptions().filterOnDuration(3_600_000).filterStates(List.of(TransactionState.ONGOING));
            assertTrue(admin.listTransactions(old).all().get(Broker.SECONDS, TimeUnit.SECONDS).stream()
                    .noneMatch(l -> l.transactionalId().equals(id)));
            var producers = admin.describeProducers(List.of(new TopicPartition(topic, 0))).all().get(Broker.SECONDS, TimeUnit.SECONDS);
            var active = producers.get(new TopicPartition(topic, 0)).activeProducers();
            assertEquals(1, active.size());
            assertEquals(described.producerId(), active.get(0).producerId());
            assertEquals(0, active.get(0).currentTransactionStartOffset().getAsLong());
            producer.commitTransaction();
            Broker.eventually("it is complete", () -> admin.describeTransactions(List.of(id)).description(id).get().state(),
                    state -> state == TransactionState.COMPLETE_COMMIT);
        }
    }

    @Test
    void an_administrator_aborts_what_hangs_in_a_partition() throws Exception {
        String topic = Broker.topic(1);
        var partition = new TopicPartition(topic, 0);
        try (Producer<String, String> producer = transactional(Broker.fresh("id")); Admin admin = Broker.admin()) {
            producer.initTransactions();
            producer.beginTransaction();
            send(producer, topic, 0, "hangs");
            producer.flush();
            var active = admin.describeProducers(List.of(partition)).all().get(Broker.SECONDS, TimeUnit.SECONDS)
                    .get(partition).activeProducers().get(0);
            admin.abortTransaction(new AbortTransactionSpec(partition, active.producerId(), (short) active.producerEpoch(),
                    active.coordinatorEpoch().orElse(0))).all().get(Broker.SECONDS, TimeUnit.SECONDS);
            Broker.produce(topic, 0, 1, Map.of());
            Broker.eventually("readers go on", () -> committed(topic, 0), values -> values.equals(List.of("value-0")));
        }
    }

    @Test
    void a_fenced_producer_is_told_so() throws Exception {
        String id = Broker.fresh("id");
        String topic = Broker.topic(1);
        try (Producer<String, String> first = transactional(id); Admin admin = Broker.admin()) {
            first.initTransactions();
            first.beginTransaction();
            send(first, topic, 0, "never");
            first.flush();
            admin.fenceProducers(List.of(id)).all().get(Broker.SECONDS, TimeUnit.SECONDS);
            assertThrows(ProducerFencedException.class, first::commitTransaction);
        }
        assertEquals(List.of(), committed(topic, 0));
    }
}
