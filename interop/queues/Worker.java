// A Java share consumer for the queues suite. workers.py describes its arguments and output.

import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;

public class Worker {
    static AcknowledgeType type(ConsumerRecord<String, String> record) {
        return switch (record.value().split("-")[0]) {
            case "reject" -> AcknowledgeType.REJECT;
            case "fail" -> AcknowledgeType.RELEASE;
            case "retry" -> record.deliveryCount().orElseThrow() == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
            default -> AcknowledgeType.ACCEPT;
        };
    }

    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1],
            "share.acknowledgement.mode", "explicit", "share.acquire.mode", "record_limit", "max.poll.records", 20,
            "fetch.max.wait.ms", 100);
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(arguments[1]));
        var renewed = new HashSet<String>();
        while (true) {
            var done = new HashMap<Integer, String>();
            for (var record : consumer.poll(Duration.ofSeconds(1))) {
                // A later poll returns a renewed record again.
                if (record.value().startsWith("renew") && renewed.add(record.value())) {
                    consumer.acknowledge(record, AcknowledgeType.RENEW);
                    continue;
                }
                String delivery = record.value() + " " + record.deliveryCount().orElseThrow() + "\n";
                System.out.print("got " + delivery);
                consumer.acknowledge(record, type(record));
                if (type(record) != AcknowledgeType.RELEASE) {
                    done.merge(record.partition(), "done " + delivery, String::concat);
                }
            }
            try {
                consumer.commitSync(Duration.ofSeconds(5)).forEach((partition, error) -> {
                    if (error.isEmpty()) {
                        System.out.print(done.getOrDefault(partition.partition(), ""));
                    }
                });
            } catch (TimeoutException unconfirmed) {
                System.err.println(unconfirmed);
            }
        }
    }
}
