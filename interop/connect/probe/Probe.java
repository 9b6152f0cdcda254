import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.cfg.JsonNodeFeature;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.header.ConnectHeaders;
import org.apache.kafka.connect.header.Header;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** The connectors of probe.py for Apache's worker. The files have one record of the subprocess protocol per line. */
public final class Probe {
    private static final ObjectMapper JSON = new ObjectMapper()
        .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
        .configure(JsonNodeFeature.STRIP_TRAILING_BIGDECIMAL_ZEROES, false);
    private static final JsonConverter CONVERTER = new JsonConverter();
    private static final Map<String, String> PARTITION = Map.of("probe", "replay");

    static {
        CONVERTER.configure(Map.of("decimal.format", "NUMERIC", "replace.null.with.default", "false"), false);
    }

    private static SchemaAndValue read(JsonNode object, String name) {
        String envelope = "{\"schema\":" + object.get(name + "_schema") + ",\"payload\":" + object.get(name) + "}";
        return CONVERTER.toConnectData("", envelope.getBytes(StandardCharsets.UTF_8));
    }

    private static void write(ObjectNode object, String name, Schema schema, Object value) throws IOException {
        byte[] bytes = CONVERTER.fromConnectData("", schema, value);
        JsonNode envelope = bytes == null ? JSON.createObjectNode() : JSON.readTree(bytes);
        object.set(name, envelope.get("payload"));
        if (schema != null) {
            object.set(name + "_schema", envelope.get("schema"));
        }
    }

    /** Sends the records of a file once. */
    public static final class Replay extends SourceConnector {
        private Map<String, String> config;

        public String version() { return "1"; }
        public void start(Map<String, String> config) { this.config = config; }
        public Class<? extends Task> taskClass() { return ReplayTask.class; }
        public List<Map<String, String>> taskConfigs(int count) { return List.of(config); }
        public void stop() { }
        public ConfigDef config() { return new ConfigDef(); }
    }

    public static final class ReplayTask extends SourceTask {
        private Path file;
        private boolean isDone;

        public String version() { return "1"; }
        public void stop() { }

        public void start(Map<String, String> config) {
            file = Path.of(config.get("file"));
            isDone = context.offsetStorageReader().offset(PARTITION) != null;
        }

        public List<SourceRecord> poll() throws InterruptedException {
            List<SourceRecord> records = new ArrayList<>();
            if (isDone) {
                Thread.sleep(200);
                return records;
            }
            try {
                List<String> lines = Files.readAllLines(file);
                for (String line : lines) {
                    records.add(record(JSON.readTree(line), records.size() + 1));
                }
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
            isDone = true;
            return records;
        }

        private static SourceRecord record(JsonNode line, long count) {
            SchemaAndValue key = read(line, "key");
            SchemaAndValue value = read(line, "value");
            ConnectHeaders headers = new ConnectHeaders();
            line.path("headers").forEach(header -> headers.add(header.get("key").asText(), read(header, "value")));
            return new SourceRecord(PARTITION, Map.of("count", count), line.get("topic").asText(), 0, key.schema(),
                key.value(), value.schema(), value.value(), line.get("timestamp").asLong(), headers);
        }
    }

    /** Appends records with their schemas to a file. */
    public static final class Dump extends SinkConnector {
        private Map<String, String> config;

        public String version() { return "1"; }
        public void start(Map<String, String> config) { this.config = config; }
        public Class<? extends Task> taskClass() { return DumpTask.class; }
        public List<Map<String, String>> taskConfigs(int count) { return List.of(config); }
        public void stop() { }
        public ConfigDef config() { return new ConfigDef(); }
    }

    public static final class DumpTask extends SinkTask {
        private Path file;

        public String version() { return "1"; }
        public void start(Map<String, String> config) { file = Path.of(config.get("file")); }
        public void stop() { }

        public void put(Collection<SinkRecord> records) {
            for (SinkRecord record : records) {
                try {
                    Files.writeString(file, line(record) + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND);
                } catch (RuntimeException error) {
                    context.errantRecordReporter().report(record, error);
                } catch (IOException error) {
                    throw new UncheckedIOException(error);
                }
            }
        }

        private static ObjectNode line(SinkRecord record) throws IOException {
            ObjectNode line = JSON.createObjectNode().put("topic", record.topic()).put("timestamp", record.timestamp())
                .put("partition", record.kafkaPartition()).put("offset", record.kafkaOffset());
            write(line, "key", record.keySchema(), record.key());
            write(line, "value", record.valueSchema(), record.value());
            ArrayNode headers = line.putArray("headers");
            for (Header header : record.headers()) {
                write(headers.addObject().put("key", header.key()), "value", header.schema(), header.value());
            }
            return line;
        }
    }
}
