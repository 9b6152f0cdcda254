// The Java client's producers and group members. ../programs.py describes the input and the output.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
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

public class Clients implements Runnable, ConsumerRebalanceListener {
    static final int PAUSE_MS = 500;
    /** The gap between the records of a burst, which puts each into a request of its own. */
    static final int GAP_MS = 10;
    static final List<String> BURST = List.of("busy", "busy", "busy", "wide");
    static final String LOGIN =
            "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"client\" password=\"secret\";";

    final Map<String, String> settings = new HashMap<>();
    final String name;
    volatile boolean isStopped;
    int records;
    int transactions;

    Clients(List<String> pairs) {
        for (String pair : pairs) {
            String[] parts = pair.split("=", 2);
            settings.put(parts[0], parts[1]);
        }
        name = settings.get("name");
    }

    public static void main(String[] arguments) throws IOException {
        Map<String, Clients> clients = new HashMap<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            List<String> words = List.of(line.split(" "));
            if (words.get(0).equals("start")) {
                Clients client = new Clients(words.subList(1, words.size()));
                clients.put(client.name, client);
                new Thread(client, client.name).start();
            } else {
                clients.get(words.get(1)).isStopped = true;
            }
        }
        System.exit(0);
    }

    @Override
    public void run() {
        while (!isStopped) {
            try {
                switch (settings.get("role")) {
                    case "producer" -> produce();
                    case "transactional" -> transact();
                    default -> consume();
                }
            } catch (RuntimeException error) {
                error.printStackTrace();
                reportError(error);
                sleep(PAUSE_MS);
            }
        }
        report("stopped");
    }

    void produce() {
        try (Producer<String, String> producer = producer(Map.of())) {
            while (!isStopped) {
                for (String topic : BURST) {
                    ProducerRecord<String, String> record = newRecord(topic);
                    producer.send(record, (metadata, error) -> {
                        if (error == null) {
                            report("acknowledged " + record.value());
                        } else {
                            reportError(error);
                        }
                    });
                    sleep(GAP_MS);
                }
                producer.flush();
                sleep(PAUSE_MS);
            }
        }
    }

    @SuppressWarnings("removal")
    void transact() {
        ConsumerGroupMetadata group = new ConsumerGroupMetadata(name);
        try (Producer<String, String> producer = producer(Map.of("transactional.id", name))) {
            producer.initTransactions();
            while (!isStopped) {
                int number = transactions++;
                ProducerRecord<String, String> record = newRecord("busy");
                producer.beginTransaction();
                producer.send(record);
                producer.flush();
                producer.sendOffsetsToTransaction(
                        Map.of(new TopicPartition("quiet", 0), new OffsetAndMetadata(number)), group);
                if (number == 2) {
                    sleep(Integer.parseInt(settings.get("idle_ms")));
                }
                if (number % 4 == 3) {
                    producer.abortTransaction();
                    report("aborted " + record.value());
                } else {
                    producer.commitTransaction();
                    report("acknowledged " + record.value());
                }
                // Every other transaction begins while the previous one is completing.
                if (number % 2 == 1) {
                    sleep(PAUSE_MS);
                }
            }
        }
    }

    void consume() {
        try (Consumer<String, String> consumer = consumer()) {
            consumer.subscribe(List.of(settings.get("topic")), this);
            while (!isStopped) {
                ConsumerRecords<String, String> batch = consumer.poll(Duration.ofMillis(PAUSE_MS));
                batch.forEach(record -> report("consumed " + record.value()));
                if (!batch.isEmpty()) {
                    commit(consumer);
                    sleep(PAUSE_MS);
                }
            }
        }
    }

    void commit(Consumer<String, String> consumer) {
        try {
            consumer.commitSync();
            report("committed");
        } catch (KafkaException error) {
            reportError(error);
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        if (!partitions.isEmpty()) {
            report("assigned");
        }
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        report("lost");
    }

    Map<String, Object> commonProperties() {
        Map<String, Object> properties = new HashMap<>();
        properties.put("bootstrap.servers", settings.get("bootstrap"));
        properties.put("client.id", name);
        properties.put("request.timeout.ms", settings.get("request_timeout_ms"));
        if (Boolean.parseBoolean(settings.get("reauthenticates"))) {
            properties.put("security.protocol", "SASL_PLAINTEXT");
            properties.put("sasl.mechanism", "PLAIN");
            properties.put("sasl.jaas.config", LOGIN);
        }
        return properties;
    }

    Producer<String, String> producer(Map<String, Object> more) {
        Map<String, Object> properties = commonProperties();
        properties.put("max.in.flight.requests.per.connection", settings.get("max_in_flight"));
        properties.put("linger.ms", 0);
        properties.putAll(more);
        return new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer());
    }

    Consumer<String, String> consumer() {
        Map<String, Object> properties = commonProperties();
        properties.put("group.id", settings.get("group"));
        properties.put("group.protocol", settings.get("protocol"));
        properties.put("fetch.max.wait.ms", settings.get("fetch_wait_ms"));
        properties.put("isolation.level", "read_committed");
        properties.put("auto.offset.reset", "earliest");
        properties.put("enable.auto.commit", false);
        if (settings.get("protocol").equals("classic")) {
            properties.put("session.timeout.ms", 30_000);
            properties.put("heartbeat.interval.ms", settings.get("heartbeat_ms"));
        }
        if (Boolean.parseBoolean(settings.get("is_static"))) {
            properties.put("group.instance.id", name);
        }
        return new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
    }

    ProducerRecord<String, String> newRecord(String topic) {
        String value = topic + "/" + name + "/" + records++;
        return new ProducerRecord<>(topic, value, value);
    }

    void reportError(Exception error) {
        report("error " + error.getClass().getSimpleName() + " " + error.getMessage());
    }

    void report(String text) {
        System.out.println(name + " " + text.replace('\n', ' '));
    }

    static void sleep(int milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
