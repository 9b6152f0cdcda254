import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Runs Apache's producers for `producers.py`. Each line of input names a producer, a command and its arguments. */
public class Sender {
    static final Map<String, KafkaProducer<byte[], byte[]>> PRODUCERS = new HashMap<>();
    static final Map<String, List<Future<?>>> SENT = new HashMap<>();

    public static void main(String[] arguments) throws IOException, InterruptedException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            var words = List.of(line.split(" "));
            try {
                System.out.println(run(words.get(0), words.get(1), words.subList(2, words.size())));
            } catch (KafkaException error) {
                System.out.println("failed " + error);
            }
        }
    }

    static String run(String name, String command, List<String> arguments) throws InterruptedException {
        var producer = PRODUCERS.get(name);
        switch (command) {
            case "open" -> open(name, arguments);
            case "send" -> SENT.get(name).add(producer.send(record(arguments)));
            case "begin" -> producer.beginTransaction();
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "results" -> {
                return results(SENT.put(name, new ArrayList<>()));
            }
            default -> throw new IllegalArgumentException(command);
        }
        return "ok";
    }

    static void open(String name, List<String> pairs) {
        var config = new HashMap<String, Object>();
        pairs.forEach(pair -> config.put(pair.split("=")[0], pair.split("=")[1]));
        var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        if (config.containsKey("transactional.id")) {
            producer.initTransactions();
        }
        PRODUCERS.put(name, producer);
        SENT.put(name, new ArrayList<>());
    }

    /** The topic, the value, and the name and the value of each header. */
    static ProducerRecord<byte[], byte[]> record(List<String> fields) {
        var record = new ProducerRecord<byte[], byte[]>(fields.get(0), HexFormat.of().parseHex(fields.get(1)));
        for (int index = 2; index < fields.size(); index += 2) {
            record.headers().add(fields.get(index), HexFormat.of().parseHex(fields.get(index + 1)));
        }
        return record;
    }

    static String results(List<Future<?>> sent) throws InterruptedException {
        var results = new ArrayList<String>();
        for (var future : sent) {
            try {
                future.get();
                results.add("ok");
            } catch (ExecutionException error) {
                results.add(error.getCause().toString());
            }
        }
        return String.join("\t", results);
    }
}
