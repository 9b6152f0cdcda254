// Plug-ins that change nothing. Apache Kafka loads them, so that `vltava cluster check-migration` has something to find.

import java.io.InputStream;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.common.metrics.JmxReporter;
import org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder;
import org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.log.remote.storage.LogSegmentData;
import org.apache.kafka.server.log.remote.storage.RemoteLogSegmentMetadata;
import org.apache.kafka.server.log.remote.storage.RemoteStorageManager;
import org.apache.kafka.server.policy.AlterConfigPolicy;
import org.apache.kafka.server.policy.CreateTopicPolicy;

public class PlugIns {
    public static class Authorizer extends StandardAuthorizer {}

    public static class Passwords extends PlainServerCallbackHandler {}

    public static class Reporter extends JmxReporter {}

    public static class Principals extends DefaultKafkaPrincipalBuilder {
        public Principals() {
            super(null, null);
        }
    }

    public static class Idle {
        public void configure(Map<String, ?> settings) {}

        public void close() {}
    }

    public static class TopicPolicy extends Idle implements CreateTopicPolicy {
        public void validate(RequestMetadata request) {}
    }

    public static class ConfigPolicy extends Idle implements AlterConfigPolicy {
        public void validate(RequestMetadata request) {}
    }

    /** The test writes no record, so no segment is ever copied. */
    public static class RemoteStorage extends Idle implements RemoteStorageManager {
        public Optional<RemoteLogSegmentMetadata.CustomMetadata> copyLogSegmentData(RemoteLogSegmentMetadata segment, LogSegmentData data) {
            return Optional.empty();
        }

        public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start) {
            return InputStream.nullInputStream();
        }

        public InputStream fetchLogSegment(RemoteLogSegmentMetadata segment, int start, int end) {
            return InputStream.nullInputStream();
        }

        public InputStream fetchIndex(RemoteLogSegmentMetadata segment, IndexType type) {
            return InputStream.nullInputStream();
        }

        public void deleteLogSegmentData(RemoteLogSegmentMetadata segment) {}
    }
}
