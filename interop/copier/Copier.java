// Copies a topic in transactions: once as a member of a classic group, and once of a group that speaks the consumer protocol.
//
// Its broker is killed meanwhile. `committed` stands for one transaction, `again` for one that did not come to its end and is begun anew. At last
// `same` and `DIFFERENT` say whether each copy has every record once, in the order of its key.

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Copier implements Runnable {
    static final String INPUT = "input";
    static final List<String> PROTOCOLS = List.of("classic", "consumer");
    static final int PARTITIONS = 3;
    static final int KEYS = 30;
    static final int RECORDS = 3_000;
    static final int RECORDS_OF_A_TRANSACTION = 20;
    static final int SECONDS = 400;
    static final String POSITION_RACE = "Cannot set a new position without a valid current position";

    static String servers;
    static boolean failed;

    final String protocol;
    final Map<TopicPartition, Long> ends;
    /** How far each partition of the input is copied. */
    final Map<TopicPartition, Long> copied = new ConcurrentHashMap<>();
    Producer<String, String> producer;
    volatile RuntimeException error;

    Copier(String protocol, Map<TopicPartition, Long> ends) {
        this.protocol = protocol;
        this.ends = ends;
        ends.keySet().forEach(partition -> copied.put(partition, 0L));
    }

    public static void main(String[] arguments) throws Exception {
        servers = arguments[0];
        createTopics();
        writeInput();
        Map<TopicPartition, Long> ends = ends(INPUT, "read_uncommitted");
        List<Copier> copiers = PROTOCOLS.stream().map(protocol -> new Copier(protocol, ends)).toList();
        List<Thread> threads = copiers.stream().map(copier -> new Thread(copier, copier.protocol)).toList();
        threads.forEach(Thread::start);
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(SECONDS);
        for (int number = 0; number < copiers.size(); number++) {
            threads.get(number).join(Math.max(1, TimeUnit.NANOSECONDS.toMillis(deadline - System.nanoTime())));
            copiers.get(number).check(threads.get(number));
        }
        System.exit(failed ? 1 : 0);
    }

    // ---- copying

    @Override
    public void run() {
        Map<String, Object> settings = Map.of("group.id", group(), "group.protocol", protocol, "isolation.level", "read_committed",
                "max.poll.records", RECORDS_OF_A_TRANSACTION);
        try (Consumer<String, String> consumer = consumer(settings)) {
            consumer.subscribe(List.of(INPUT));
            producer = transactional();
            while (!copied.equals(ends)) {
                ConsumerRecords<String, String> records = poll(consumer);
                if (!records.isEmpty()) {
                    copy(consumer, records);
                }
            }
            producer.close();
        } catch (RuntimeException thrown) {
            error = thrown;
        }
    }

    /**
     * Tolerates a race inside Kafka 4.4.0's consumer of the consumer protocol, which any broker's restart can trigger. After a change of the
     * leader epoch, its background thread starts to validate a position while `poll` is collecting that partition's buffered records.
     */
    private ConsumerRecords<String, String> poll(Consumer<String, String> consumer) {
        try {
            return consumer.poll(Duration.ofMillis(100));
        } catch (IllegalStateException thrown) {
            if (!POSITION_RACE.equals(thrown.getMessage())) {
                throw thrown;
            }
            say("again: " + protocol + " after " + thrown);
            // The failed call may have advanced the positions of other partitions.
            goBack(consumer);
            return ConsumerRecords.empty();
        }
    }

    private void copy(Consumer<String, String> consumer, ConsumerRecords<String, String> records) {
        Map<TopicPartition, OffsetAndMetadata> read = new HashMap<>();
        try {
            producer.beginTransaction();
            for (ConsumerRecord<String, String> record : records) {
                producer.send(new ProducerRecord<>(output(), record.key(), transformed(record.value())));
                read.put(new TopicPartition(record.topic(), record.partition()), new OffsetAndMetadata(record.offset() + 1));
            }
            producer.sendOffsetsToTransaction(read, consumer.groupMetadata());
            producer.commitTransaction();
            read.forEach((partition, next) -> copied.put(partition, next.offset()));
            say("committed");
        } catch (KafkaException thrown) {
            say("again: " + protocol + " after " + thrown);
            endTransaction();
            goBack(consumer);
        }
    }

    /** Aborts; a producer that cannot do that gives way to a new one, which begins only when the transaction has ended, however it did. */
    private void endTransaction() {
        try {
            producer.abortTransaction();
        } catch (KafkaException | IllegalStateException refused) {
            say("again: " + protocol + " with a new producer after " + refused);
            producer.close(Duration.ZERO);
            producer = transactional();
        }
    }

    /** The offsets are part of the transactions: they say how far the copy is. */
    private void goBack(Consumer<String, String> consumer) {
        Map<TopicPartition, OffsetAndMetadata> committed = consumer.committed(ends.keySet());
        for (TopicPartition partition : ends.keySet()) {
            OffsetAndMetadata standing = committed.get(partition);
            long next = standing == null ? 0 : standing.offset();
            copied.put(partition, next);
            if (consumer.assignment().contains(partition)) {
                consumer.seek(partition, next);
            }
        }
    }

    static String transformed(String value) {
        return "copy-" + value;
    }

    // ---- what must have come of it

    void check(Thread thread) throws InterruptedException {
        String name = protocol + ": everything is copied";
        if (thread.isAlive()) {
            step(name, ends, copied + " within " + SECONDS + " s, and the copier stands at " + Arrays.toString(thread.getStackTrace()));
            return;
        }
        if (error != null) {
            step(protocol + ": exception", "none", error + " at " + Arrays.toString(error.getStackTrace()) + " after copying " + copied);
            return;
        }
        step(name, ends, copied);
        step(protocol + ": the group stands at the end of the topic", ends, committed());
        Map<TopicPartition, Long> written = ends(output(), "read_uncommitted");
        // The markers of the last transaction may still be on their way.
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(30);
        while (!written.equals(ends(output(), "read_committed")) && System.nanoTime() < deadline) {
            Thread.sleep(50);
            written = ends(output(), "read_uncommitted");
        }
        step(protocol + ": readers of committed records come to the end of the copy", written, ends(output(), "read_committed"));
        Map<String, List<String>> expected = expected();
        Map<String, List<String>> found = read(output());
        // Only what differs is shown.
        for (String key : List.copyOf(expected.keySet())) {
            if (expected.get(key).equals(found.get(key))) {
                expected.remove(key);
                found.remove(key);
            }
        }
        step(protocol + ": every record is in the copy once, in the order of its key", expected, found);
    }

    private Map<TopicPartition, Long> committed() {
        Map<TopicPartition, Long> offsets = new HashMap<>();
        try (Consumer<String, String> consumer = consumer(Map.of("group.id", group()))) {
            consumer.committed(ends.keySet()).forEach((partition, next) -> offsets.put(partition, next == null ? null : next.offset()));
        }
        return offsets;
    }

    static Map<String, List<String>> expected() {
        Map<String, List<String>> values = new TreeMap<>();
        for (int number = 0; number < RECORDS; number++) {
            values.computeIfAbsent(key(number), key -> new ArrayList<>()).add(transformed(Integer.toString(number)));
        }
        return values;
    }

    /** The committed values of each key. */
    static Map<String, List<String>> read(String topic) {
        Map<String, List<String>> values = new TreeMap<>();
        try (Consumer<String, String> consumer = consumer(Map.of("isolation.level", "read_committed"))) {
            List<TopicPartition> partitions = partitions(topic);
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                    values.computeIfAbsent(record.key(), key -> new ArrayList<>()).add(record.value());
                }
            }
        }
        return values;
    }

    static void step(String name, Object expected, Object found) {
        if (expected.equals(found)) {
            say("same " + name);
        } else {
            failed = true;
            say("DIFFERENT " + name + ": expected " + expected + ", came " + found);
        }
    }

    static synchronized void say(String line) {
        System.out.println(line);
        System.out.flush();
    }

    // ---- topics and clients

    private String group() {
        return "copier-" + protocol;
    }

    private String output() {
        return output(protocol);
    }

    static String output(String protocol) {
        return "copy-" + protocol;
    }

    static String key(int number) {
        return "key-" + number % KEYS;
    }

    static void createTopics() throws Exception {
        List<NewTopic> topics = new ArrayList<>();
        topics.add(new NewTopic(INPUT, PARTITIONS, (short) 1));
        PROTOCOLS.forEach(protocol -> topics.add(new NewTopic(output(protocol), PARTITIONS, (short) 1)));
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", servers))) {
            admin.createTopics(topics).all().get(SECONDS, TimeUnit.SECONDS);
        }
    }

    static void writeInput() {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers);
        try (Producer<String, String> producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < RECORDS; number++) {
                producer.send(new ProducerRecord<>(INPUT, key(number), Integer.toString(number)));
            }
        }
    }

    static List<TopicPartition> partitions(String topic) {
        return IntStream.range(0, PARTITIONS).mapToObj(number -> new TopicPartition(topic, number)).toList();
    }

    /** Where readers of this isolation come to an end. */
    static Map<TopicPartition, Long> ends(String topic, String isolation) {
        try (Consumer<String, String> consumer = consumer(Map.of("isolation.level", isolation))) {
            return consumer.endOffsets(partitions(topic));
        }
    }

    static Consumer<String, String> consumer(Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(more);
        settings.put("bootstrap.servers", servers);
        settings.put("auto.offset.reset", "earliest");
        settings.put("enable.auto.commit", false);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private Producer<String, String> transactional() {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "transactional.id", group());
        Producer<String, String> producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }
}
