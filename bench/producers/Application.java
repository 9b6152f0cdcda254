// An application on Apache Kafka's Java client: producers and two consumer groups.
//
//     java Application.java TOPIC PRODUCERS [KEY=VALUE]...
//
// `src/loads/cluster/application.rs` describes what it reads and prints.

import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicIntegerArray;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Application {
    static final int KEYS = 100_000, ID_AT = 7, ID_DIGITS = 12, MAX_UNREAD = 25_000;
    static final long GRACE_US = 200_000, DRAIN_TIMEOUT_US = 90_000_000;
    static final List<byte[]> BODIES = IntStream.range(0, 1000).mapToObj(Application::body).toList();

    static final AtomicIntegerArray received = new AtomicIntegerArray(2);
    static final AtomicInteger late = new AtomicInteger();
    static volatile long first, count, rate, begin, limit;
    static volatile int[][] waits;

    public static void main(String[] arguments) throws InterruptedException {
        String topic = arguments[0];
        Map<String, Object> settings = new HashMap<>();
        for (int index = 2; index < arguments.length; index++) {
            String[] setting = arguments[index].split("=", 2);
            settings.put(setting[0], setting[1]);
        }
        var producers = IntStream.range(0, Integer.parseInt(arguments[1]))
                .mapToObj(index -> new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer()))
                .toList();
        for (int group : List.of(0, 1)) {
            Thread thread = new Thread(() -> consume(new HashMap<>(settings), topic, group));
            thread.setDaemon(true);
            thread.start();
        }
        for (Scanner input = new Scanner(System.in); input.hasNextInt();) {
            rate = input.nextInt();
            count = input.nextInt();
            limit = input.nextInt();
            waits = new int[2][(int) count];
            received.set(0, 0);
            received.set(1, 0);
            late.set(0);
            begin = now();
            int sent = produce(producers, topic);
            for (long deadline = now() + DRAIN_TIMEOUT_US; received() < sent; Thread.sleep(5)) {
                require(now() < deadline, "a group did not read every record");
            }
            first += sent;
            System.out.println("done");
            int[] all = Arrays.copyOf(waits[0], 2 * sent);
            System.arraycopy(waits[1], 0, all, sent, sent);
            Arrays.sort(all);
            System.out.println(sent + " " + all[sent] + " " + all[(int) (all.length * 99L / 100)]);
        }
    }

    static int produce(List<KafkaProducer<String, byte[]>> producers, String topic) throws InterruptedException {
        int sent = 0;
        for (long time; sent < count && late.get() <= count / 50 && (time = now()) < due(count) + GRACE_US;) {
            if (time < due(sent) || sent - received() > Math.min(rate / 2, MAX_UNREAD)) {
                Thread.sleep(1);
                continue;
            }
            long id = first + sent++, rest = id;
            byte[] value = BODIES.get((int) (id % BODIES.size()));
            for (int at = ID_DIGITS - 1; at >= 0; at--, rest /= 10) {
                value[ID_AT + at] = (byte) ('0' + rest % 10);
            }
            producers.get((int) (id % producers.size())).send(new ProducerRecord<>(topic, "key-" + id % KEYS, value));
        }
        return sent;
    }

    static void consume(Map<String, Object> settings, String topic, int group) {
        settings.putAll(Map.of("group.id", topic + "-" + group, "auto.offset.reset", "earliest"));
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(topic));
        while (true) {
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                if (record.key() == null) {
                    continue;
                }
                long id = 0;
                for (int at = 0; at < ID_DIGITS; at++) {
                    id = id * 10 + record.value()[ID_AT + at] - '0';
                }
                int number = (int) (id - first);
                require(number >= 0 && number < count && waits[group][number] == 0, "a group read a record twice");
                waits[group][number] = (int) (now() - due(number) + 1);
                if (limit > 0 && waits[group][number] >= limit) {
                    late.incrementAndGet();
                }
                received.incrementAndGet(group);
            }
        }
    }

    static byte[] body(int seed) {
        Random numbers = new Random(seed);
        StringBuilder text = new StringBuilder("{\"id\":\"" + "0".repeat(ID_DIGITS) + "\"");
        for (int index = 0; index < 36; index++) {
            text.append(String.format(",\"field_%02d\":\"value %07d\"", index, numbers.nextInt(10_000_000)));
        }
        return text.append("}").toString().getBytes();
    }

    static long now() {
        return System.nanoTime() / 1000;
    }

    static long due(long number) {
        return begin + number * 1_000_000 / rate;
    }

    static int received() {
        return Math.min(received.get(0), received.get(1));
    }

    static void require(boolean condition, String problem) {
        if (!condition) {
            System.err.println(problem);
            System.exit(1);
        }
    }
}
