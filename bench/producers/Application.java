// An application on Apache Kafka's Java client: one producer and two consumer groups.
//
//     java Application.java SERVERS TOPIC [PRODUCER_KEY=VALUE]...
//
// `src/loads/cluster/application.rs` describes what it reads and prints.

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Application {
    static final int KEYS = 100_000;
    static final String PREFIX = "{\"due\":";

    record Received(long due, long at) {}

    public static void main(String[] arguments) throws InterruptedException {
        String topic = arguments[1];
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
        for (int index = 2; index < arguments.length; index++) {
            String[] setting = arguments[index].split("=", 2);
            settings.put(setting[0], setting[1]);
        }
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var groups = List.of(consume(arguments[0], topic, topic + "-0"), consume(arguments[0], topic, topic + "-1"));
        List<String> bodies = IntStream.range(0, 1000).mapToObj(Application::fields).toList();
        for (Scanner input = new Scanner(System.in); input.hasNextInt();) {
            long period = 1_000_000_000L / input.nextInt();
            int count = input.nextInt();
            long begin = System.nanoTime();
            for (int number = 0; number < count; number++) {
                long due = begin + number * period;
                while (System.nanoTime() < due) {
                    Thread.sleep(1);
                }
                String value = PREFIX + due + bodies.get(number % bodies.size()) + "}";
                producer.send(new ProducerRecord<>(topic, "key-" + number % KEYS, value));
            }
            while (groups.stream().anyMatch(group -> group.size() < count)) {
                Thread.sleep(10);
            }
            System.out.println("done");
            List<Received> all = new ArrayList<>();
            for (var group : groups) {
                long distinct = group.stream().mapToLong(Received::due).filter(due -> due >= begin).distinct().count();
                if (distinct != count || group.drainTo(all) != count) {
                    throw new IllegalStateException("a group did not read each record exactly once");
                }
            }
            long[] waits = all.stream().mapToLong(it -> (it.at() - it.due()) / 1000).sorted().toArray();
            System.out.println(waits[waits.length / 2] + " " + waits[(int) (waits.length * 99L / 100)]);
        }
    }

    static String fields(int seed) {
        Random numbers = new Random(seed);
        StringBuilder text = new StringBuilder();
        for (int index = 0; index < 36; index++) {
            text.append(String.format(",\"field_%02d\":\"value %07d\"", index, numbers.nextInt(10_000_000)));
        }
        return text.toString();
    }

    static LinkedBlockingQueue<Received> consume(String servers, String topic, String group) {
        var received = new LinkedBlockingQueue<Received>();
        Map<String, Object> settings =
                Map.of("bootstrap.servers", servers, "group.id", group, "auto.offset.reset", "earliest");
        Thread thread = new Thread(() -> {
            var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            consumer.subscribe(List.of(topic));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    long due = Long.parseLong(record.value(), PREFIX.length(), record.value().indexOf(','), 10);
                    received.add(new Received(due, System.nanoTime()));
                }
            }
        });
        thread.setDaemon(true);
        thread.start();
        return received;
    }
}
