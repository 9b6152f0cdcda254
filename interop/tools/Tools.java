// Runs Apache Kafka's own tools one after the other inside one process, so that not each of them starts a virtual machine.
//
// A line of standard input is one run: the class and its arguments, between unit separators; a record separator in them stands for
// the end of a line. The answer is a line with exit code
// and lengths, then what the tool wrote to standard output and to standard error. What a tool does after it called exit is ignored.

import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
// Exit is in the first package up to Kafka 4.3, and in the second from 4.4.
import org.apache.kafka.common.utils.*;
import org.apache.kafka.common.utils.internals.*;

public class Tools {
    /** Thrown in place of an exit. */
    static class Ended extends RuntimeException {
    }

    static Integer code;
    static KafkaConsumer<String, String> member;

    public static void main(String[] arguments) throws Exception {
        PrintStream real = System.out;
        Exit.setExitProcedure((status, message) -> end(status));
        Exit.setHaltProcedure((status, message) -> end(status));
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] words = line.replace('\u001e', '\n').split("\u001f", -1);
            ByteArrayOutputStream out = new ByteArrayOutputStream();
            ByteArrayOutputStream err = new ByteArrayOutputStream();
            System.setOut(new PrintStream(out, true, StandardCharsets.UTF_8));
            System.setErr(new PrintStream(err, true, StandardCharsets.UTF_8));
            code = null;
            try {
                run(words);
                end(0);
            } catch (Ended ended) {
                // The code is known.
            } catch (Throwable thrown) {
                thrown.printStackTrace();
                code = code == null ? Integer.valueOf(1) : code;
            }
            real.println(code + " " + out.size() + " " + err.size());
            out.writeTo(real);
            err.writeTo(real);
            real.flush();
        }
    }

    static void end(int status) {
        if (code == null) {
            code = status;
            System.setOut(new PrintStream(OutputStream.nullOutputStream()));
            System.setErr(new PrintStream(OutputStream.nullOutputStream()));
        }
        throw new Ended();
    }

    static void run(String[] words) throws Throwable {
        String[] rest = Arrays.copyOfRange(words, 1, words.length);
        switch (words[0]) {
            case "produce" -> produce(rest[0], rest[1], Integer.parseInt(rest[2]));
            case "commit" -> commit(rest[0], rest[1], rest[2], Integer.parseInt(rest[3]), Long.parseLong(rest[4]));
            case "join" -> join(rest[0], rest[1], rest[2]);
            case "leave" -> member.close();
            case "open" -> open(rest[0], rest[1], rest[2], Arrays.copyOfRange(rest, 3, rest.length));
            case "transact" -> transact(rest[0], rest[1], rest[2], rest[3]);
            default -> tool(words[0], rest);
        }
    }

    static void tool(String name, String[] arguments) throws Throwable {
        int input = Arrays.asList(arguments).indexOf("<");
        if (input >= 0) {
            System.setIn(new ByteArrayInputStream(arguments[input + 1].getBytes(StandardCharsets.UTF_8)));
            arguments = Arrays.copyOf(arguments, input);
        }
        try {
            Class.forName(name).getMethod("main", String[].class).invoke(null, (Object) arguments);
        } catch (InvocationTargetException thrown) {
            throw thrown.getCause();
        }
    }

    static void produce(String servers, String topic, int count) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "batch.size", 200, "linger.ms", 0);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < count; number++) {
                ProducerRecord<String, String> record =
                    new ProducerRecord<>(topic, 0, 1_700_000_000_000L + number, "key-" + number, "value-" + number);
                record.headers().add("number", Integer.toString(number).getBytes(StandardCharsets.UTF_8));
                producer.send(record);
            }
        }
    }

    static void commit(String servers, String group, String topic, int partition, long offset) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "group.id", group);
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            TopicPartition key = new TopicPartition(topic, partition);
            consumer.assign(List.of(key));
            consumer.seek(key, offset);
            consumer.commitSync();
        }
    }

    static void join(String servers, String group, String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "group.id", group, "client.id", "member",
            "auto.offset.reset", "earliest", "enable.auto.commit", false);
        member = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        member.subscribe(List.of(topic));
        while (member.assignment().isEmpty()) {
            member.poll(Duration.ofMillis(100));
        }
    }

    /** On partitions 0 and 1: aborts a record with the group's offset 99, then commits "java" with offset 2. */
    @SuppressWarnings("removal")
    static void transact(String servers, String id, String topic, String group) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "transactional.id", id);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            for (boolean commits : List.of(false, true)) {
                producer.beginTransaction();
                for (int partition = 0; partition < 2; partition++) {
                    producer.send(new ProducerRecord<>(topic, partition, null, commits ? "java" : "aborted")).get();
                }
                var offset = new OffsetAndMetadata(commits ? 2 : 99);
                var offsets = Map.of(new TopicPartition(topic, 0), offset, new TopicPartition(topic, 1), offset);
                producer.sendOffsetsToTransaction(offsets, new ConsumerGroupMetadata(group));
                if (commits) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
            }
        }
    }

    /** Writes a record to each of the topics, in a transaction that stays open. */
    static void open(String servers, String id, String value, String[] topics) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "transactional.id", id, "transaction.timeout.ms", 300_000);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        try {
            producer.initTransactions();
            producer.beginTransaction();
            for (String topic : topics) {
                producer.send(new ProducerRecord<>(topic, 0, null, value)).get();
            }
        } finally {
            // With time to do it, a producer that is closed aborts its transaction.
            producer.close(Duration.ZERO);
        }
    }
}
