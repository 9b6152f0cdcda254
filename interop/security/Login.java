// Apache Kafka's own Java client logs in: see `logins.py`.
//
// Arguments come in fours: a login's name, the topic, a file until which it goes on (or nothing), and its settings.

import java.io.Reader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Iterator;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.TimeoutException;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.errors.SslAuthenticationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Login implements AutoCloseable {
    static final Duration PATIENCE =
            Duration.ofSeconds(Long.parseLong(System.getenv().getOrDefault("DEADLINE_SECONDS", "120")));
    static final long PAUSE_MS = 100;

    final Producer<String, String> producer;
    final Consumer<String, String> consumer;
    final TopicPartition partition;

    Login(String topic, Properties settings) {
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        partition = new TopicPartition(topic, 0);
        consumer.assign(List.of(partition));
        consumer.seekToBeginning(List.of(partition));
    }

    public static void main(String[] arguments) throws Exception {
        for (Iterator<String> words = List.of(arguments).iterator(); words.hasNext();) {
            String name = words.next();
            say(name, play(name, words.next(), words.next(), words.next()));
        }
    }

    static String play(String name, String topic, String until, String file) throws Exception {
        Properties settings = new Properties();
        try (Reader reader = Files.newBufferedReader(Path.of(file))) {
            settings.load(reader);
        }
        try (Login login = new Login(topic, settings)) {
            login.passOn();
            if (!until.isEmpty()) {
                say(name, "at work");
                while (!Files.exists(Path.of(until))) {
                    Thread.sleep(PAUSE_MS);
                    login.passOn();
                }
                login.passOn();
            }
            return "ok";
        } catch (Exception error) {
            return reason(error);
        }
    }

    /** Writes a record, and reads until it comes back. */
    void passOn() throws Exception {
        long offset = producer.send(new ProducerRecord<>(partition.topic(), "a record")).get().offset();
        long deadline = System.nanoTime() + PATIENCE.toNanos();
        while (System.nanoTime() < deadline) {
            for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                if (record.offset() == offset) {
                    return;
                }
            }
        }
        throw new TimeoutException("the record at " + offset + " does not come back");
    }

    static String reason(Exception error) {
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof SaslAuthenticationException) {
                return "authentication";
            }
            if (cause instanceof SslAuthenticationException) {
                return "tls";
            }
        }
        return error.toString().replace('\n', ' ');
    }

    static void say(String name, String word) {
        System.out.println(name + "\t" + word);
        System.out.flush();
    }

    @Override
    public void close() {
        producer.close(Duration.ofSeconds(1));
        consumer.close();
    }
}
