import java.io.FileReader;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Properties;
import java.util.Set;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes to `orders` and reads each record back, as `traffic.py` describes. Any failure ends it. */
public class Traffic {
    public static void main(String[] arguments) throws Exception {
        Properties settings = new Properties();
        settings.load(new FileReader(arguments[0]));
        String name = arguments[1];
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        settings.put("group.id", "shop");
        settings.put("auto.offset.reset", "earliest");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"));

        Set<String> read = new HashSet<>();
        for (int number = 0; System.in.available() == 0; number++) {
            String value = name + "-" + number;
            producer.send(new ProducerRecord<>("orders", 0, null, value)).get();
            while (!read.contains(value)) {
                consumer.poll(Duration.ofMillis(200)).forEach(record -> read.add(record.value()));
            }
            System.out.println(value);
            Thread.sleep(100);
        }
        consumer.close();
        producer.close();
    }
}
