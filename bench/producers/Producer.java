// Apache Kafka's Java producer for the failover benchmarks.
//
//     java Producer.java SERVERS TOPIC PREFIX RECORDS_PER_SECOND [KEY=VALUE]...
//
// `src/loads/cluster/producers.rs` describes what it reads and prints.

import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

public class Producer {
    static final AtomicLong acknowledged = new AtomicLong();
    static final AtomicLong longestNanos = new AtomicLong();
    static volatile boolean measuring;
    static volatile boolean stopping;

    public static void main(String[] arguments) {
        String topic = arguments[1];
        String prefix = arguments[2];
        int rate = Integer.parseInt(arguments[3]);
        Thread commands = new Thread(Producer::readCommands);
        commands.setDaemon(true);
        commands.start();
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
        for (int index = 4; index < arguments.length; index++) {
            String[] setting = arguments[index].split("=", 2);
            settings.put(setting[0], setting[1]);
        }
        long number = 0;
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.partitionsFor(topic);
            for (long begin = System.nanoTime(); !stopping; number++) {
                LockSupport.parkNanos(begin + number * 1_000_000_000L / rate - System.nanoTime());
                long sent = System.nanoTime();
                boolean isMeasured = measuring;
                producer.send(new ProducerRecord<>(topic, prefix + number), (metadata, error) -> {
                    if (error != null) {
                        System.err.println(error);
                        return;
                    }
                    if (isMeasured) {
                        longestNanos.accumulateAndGet(System.nanoTime() - sent, Math::max);
                    }
                    if (acknowledged.incrementAndGet() == rate) {
                        System.out.println("ready");
                    }
                });
            }
        }
        System.out.println(number + " " + acknowledged + " " + longestNanos.get() / 1000);
    }

    static void readCommands() {
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); lines.nextLine()) {
            measuring = true;
        }
        stopping = true;
    }
}
