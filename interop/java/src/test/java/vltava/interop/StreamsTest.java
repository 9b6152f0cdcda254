package vltava.interop;

import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Kafka Streams with exactly_once_v2: it reads, keeps state and writes in transactions. */
class StreamsTest {
    private static final int KEYS = 5;
    private static final int PARTITIONS = 2;

    private static KafkaStreams counting(String application, Path state, String input, String output) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream(input).groupByKey()
                .count(Materialized.<String, Long>as(Stores.inMemoryKeyValueStore("counts")).withKeySerde(Serdes.String()).withValueSerde(Serdes.Long()))
                .toStream().mapValues(count -> Long.toString(count)).to(output);
        return new KafkaStreams(builder.build(), settings(application, state));
    }

    /** Counts words through a repartition topic, as a member of a streams group. */
    private static KafkaStreams countingWords(String application, Path state, String input, String output, Map<String, String> more) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream(input).flatMapValues(line -> List.of(line.split(" "))).groupBy((key, word) -> word)
                .count(Materialized.<String, Long>as(Stores.inMemoryKeyValueStore("counts")).withKeySerde(Serdes.String()).withValueSerde(Serdes.Long()))
                .toStream().mapValues(count -> Long.toString(count)).to(output);
        var settings = settings(application, state);
        settings.put(StreamsConfig.GROUP_PROTOCOL_CONFIG, "streams");
        settings.putAll(more);
        settings.remove(StreamsConfig.consumerPrefix("session.timeout.ms"));
        return new KafkaStreams(builder.build(), settings);
    }

    private static Properties settings(String application, Path state) {
        var settings = new Properties();
        settings.put(StreamsConfig.APPLICATION_ID_CONFIG, application);
        settings.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, Broker.BOOTSTRAP);
        settings.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        settings.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        settings.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        settings.put(StreamsConfig.REPLICATION_FACTOR_CONFIG, (int) Broker.REPLICATION_FACTOR);
        settings.put(StreamsConfig.STATE_DIR_CONFIG, state.toString());
        settings.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, 0);
        settings.put(StreamsConfig.consumerPrefix("auto.offset.reset"), "earliest");
        settings.put(StreamsConfig.consumerPrefix("session.timeout.ms"), Broker.outlasting(6_000));
        settings.put(StreamsConfig.producerPrefix("transaction.timeout.ms"), Broker.outlasting(10_000));
        return settings;
    }

    private static void send(String input, int from, int to) throws Exception {
        try (Producer<String, String> producer = Broker.producer(Map.of())) {
            for (int i = from; i < to; i++) {
                producer.send(new ProducerRecord<>(input, "key-" + i % KEYS, "value-" + i));
            }
        }
    }

    /** How many committed counts of each key there are: with exactly once as many as there are records of it, 1, 2, 3 and so on. */
    private static Map<String, Integer> counted(String output) {
        Map<String, Integer> counts = new HashMap<>();
        List<TopicPartition> all = List.of(new TopicPartition(output, 0), new TopicPartition(output, 1));
        try (Consumer<String, String> consumer = Broker.consumer(Map.of("isolation.level", "read_committed"))) {
            consumer.assign(all);
            consumer.seekToBeginning(all);
            var ends = consumer.endOffsets(all);
            while (all.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    int next = counts.merge(record.key(), 1, Integer::sum);
                    if (!record.value().equals(Integer.toString(next))) {
                        throw new AssertionError(record.key() + " was counted as " + record.value() + " and should be " + next);
                    }
                }
            }
        }
        return counts;
    }

    private static Map<String, Integer> each(int records) {
        Map<String, Integer> counts = new HashMap<>();
        for (int key = 0; key < KEYS; key++) {
            counts.put("key-" + key, records / KEYS);
        }
        return counts;
    }

    /** Sends 40 lines with each word once, and waits until the words of all rounds are counted. */
    private static void countRound(String input, String output, int round) throws Exception {
        try (Producer<String, String> producer = Broker.producer(Map.of())) {
            for (int line = 0; line < 40; line++) {
                producer.send(new ProducerRecord<>(input, "line-" + line, String.join(" ", each(0).keySet())));
            }
        }
        Broker.eventually("all are counted", () -> counted(output), counts -> counts.equals(each(round * 40 * KEYS)));
    }

    @Test
    void two_members_of_a_streams_group_count_words_exactly_once(@TempDir Path state) throws Exception {
        String input = Broker.topic(PARTITIONS);
        String output = Broker.topic(PARTITIONS);
        String application = Broker.fresh("application");
        try (Admin admin = Broker.admin();
                KafkaStreams first = countingWords(application, state.resolve("first"), input, output, Map.of());
                KafkaStreams second = countingWords(application, state.resolve("second"), input, output, Map.of())) {
            first.start();
            countRound(input, output, 1);
            second.start();
            Broker.eventually("both have tasks", () -> admin.describeStreamsGroups(List.of(application)).all().get().get(application),
                    group -> group.groupState() == GroupState.STABLE
                            && group.members().stream().filter(member -> !member.assignment().activeTasks().isEmpty()).count() == 2);
            countRound(input, output, 2);
            first.close();
            countRound(input, output, 3);
        }
    }

    @Test
    void a_static_member_of_a_streams_group_stays_across_a_restart(@TempDir Path state) throws Exception {
        String input = Broker.topic(PARTITIONS);
        String output = Broker.topic(PARTITIONS);
        String application = Broker.fresh("application");
        try (Admin admin = Broker.admin()) {
            for (int round = 1; round <= 2; round++) {
                try (KafkaStreams streams = countingWords(application, state, input, output, Map.of("group.instance.id", "fixed"))) {
                    streams.start();
                    countRound(input, output, round);
                }
                Broker.eventually("it is absent", () -> admin.describeStreamsGroups(List.of(application)).all().get().get(application),
                        group -> group.members().stream().map(member -> member.memberEpoch()).toList().equals(List.of(-2)));
            }
        }
    }

    @Test
    void streams_count_every_record_exactly_once_across_a_restart() throws Exception {
        String input = Broker.topic(PARTITIONS);
        String output = Broker.topic(PARTITIONS);
        String application = Broker.fresh("application");
        Path state = Files.createTempDirectory("streams");
        for (int round = 1; round <= 2; round++) {
            try (KafkaStreams streams = counting(application, state, input, output)) {
                streams.start();
                send(input, (round - 1) * 200, round * 200);
                int records = round * 200;
                Broker.eventually("all are counted", () -> counted(output), counts -> counts.equals(each(records)));
                assertTrue(streams.state().isRunningOrRebalancing());
                streams.close();
                streams.cleanUp();
            }
        }
        Files.deleteIfExists(state.resolve(application));
        Files.deleteIfExists(state);
    }
}
