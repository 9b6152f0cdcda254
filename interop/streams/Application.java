// The Java side of the suites `streams` and `streams-speed`: `Application TOPOLOGY KEY=VALUE...` runs until SIGTERM.
// crates/streams/streams/examples/interop/topologies.rs has the same topologies in Rust.

import java.time.Duration;
import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.KTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.kstream.WindowedSerdes;

public class Application {
    private static final Duration WINDOW = Duration.ofSeconds(10);

    public static void main(String[] arguments) {
        var properties = new Properties();
        properties.put("default.key.serde", Serdes.StringSerde.class);
        properties.put("default.value.serde", Serdes.StringSerde.class);
        for (String argument : Arrays.copyOfRange(arguments, 1, arguments.length)) {
            String[] pair = argument.split("=", 2);
            properties.put(pair[0], pair[1]);
        }
        var streams = new KafkaStreams(build(arguments[0], properties.getProperty("application.id")), properties);
        streams.setStateListener((state, previous) -> {
            if (state == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(1);
            }
        });
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
            // Without this, the exit code after SIGTERM is 143.
            Runtime.getRuntime().halt(0);
        }));
        streams.start();
    }

    private static Topology build(String name, String id) {
        var builder = new StreamsBuilder();
        KStream<String, String> input = builder.stream(id + ".input");
        String output = id + ".output";
        switch (name) {
            case "word-count" -> input
                    .flatMapValues(line -> Arrays.asList(line.split(" ")))
                    .groupBy((key, word) -> word)
                    .count(Materialized.as("counts"))
                    .toStream()
                    .to(output, Produced.with(Serdes.String(), Serdes.Long()));
            case "windowed-count" -> input
                    .groupByKey()
                    .windowedBy(TimeWindows.ofSizeAndGrace(WINDOW, Duration.ofSeconds(1)))
                    .count(Materialized.as("counts"))
                    .toStream()
                    .to(output, Produced.with(WindowedSerdes.timeWindowedSerdeFrom(String.class, WINDOW.toMillis()), Serdes.Long()));
            case "join" -> {
                KTable<String, String> rows = builder.table(id + ".rows", Materialized.as("rows"));
                input.join(rows, (event, row) -> event + row).to(output);
            }
            default -> throw new IllegalArgumentException("unknown topology " + name);
        }
        return builder.build();
    }
}
