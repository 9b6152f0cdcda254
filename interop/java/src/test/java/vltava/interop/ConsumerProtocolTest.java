package vltava.interop;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.Test;

/** Groups whose coordinator assigns (KIP-848), and groups that come to it from the classic protocol and go back. */
class ConsumerProtocolTest {
    static Consumer<String, String> member(String group) {
        return Broker.consumer(Map.of("group.id", group, "group.protocol", "consumer"));
    }

    static Consumer<String, String> classic(String group) {
        return Broker.consumer(Map.of("group.id", group, "session.timeout.ms", Broker.outlasting(6_000),
                "heartbeat.interval.ms", 500,
                "partition.assignment.strategy", CooperativeStickyAssignor.class.getName()));
    }

    @Test
    void members_that_join_and_leave_share_the_partitions() throws Exception {
        String topic = Broker.topic(4);
        String group = Broker.fresh("group");
        try (var first = member(group)) {
            first.subscribe(List.of(topic));
            awaitPartitions(4, first);
            try (var second = member(group)) {
                second.subscribe(List.of(topic));
                awaitPartitions(2, first, second);
                var all = new HashSet<TopicPartition>(first.assignment());
                all.addAll(second.assignment());
                assertEquals(4, all.size(), "no partition belongs to both");
            }
            awaitPartitions(4, first);
        }
    }

    @Test
    void consumer_resumes_from_its_commit() throws Exception {
        String topic = Broker.topic(1);
        String group = Broker.fresh("group");
        var partition = new TopicPartition(topic, 0);
        Broker.produce(topic, 0, 10, Map.of());
        try (var consumer = member(group)) {
            consumer.subscribe(List.of(topic));
            Broker.poll(consumer, 10);
            consumer.commitSync(Map.of(partition, new OffsetAndMetadata(6)));
        }
        try (var consumer = member(group)) {
            consumer.subscribe(List.of(topic));
            assertEquals(6, Broker.poll(consumer, 4).get(0).offset());
            consumer.commitSync();
            assertEquals(10, consumer.committed(Set.of(partition)).get(partition).offset());
        }
    }

    @Test
    void a_pattern_follows_topics_that_are_made_later() throws Exception {
        String topic = Broker.topic(2);
        try (var consumer = member(Broker.fresh("group")); Admin admin = Broker.admin()) {
            consumer.subscribe(new SubscriptionPattern(topic + ".*"));
            awaitPartitions(2, consumer);
            admin.createTopics(List.of(new NewTopic(topic + "-later", 3, (short) 1))).all().get(Broker.SECONDS, TimeUnit.SECONDS);
            awaitPartitions(5, consumer);
        }
    }

    @Test
    void a_rolling_restart_moves_a_group_to_the_protocol_and_back() throws Exception {
        String topic = Broker.topic(4);
        String group = Broker.fresh("group");
        var first = classic(group);
        var second = classic(group);
        first.subscribe(List.of(topic));
        second.subscribe(List.of(topic));
        awaitPartitions(2, first, second);
        first.close();
        first = member(group);
        first.subscribe(List.of(topic));
        awaitPartitions(2, first, second);
        second.close();
        second = member(group);
        second.subscribe(List.of(topic));
        awaitPartitions(2, first, second);
        assertEquals(GroupType.CONSUMER, type(group));
        first.close();
        first = classic(group);
        first.subscribe(List.of(topic));
        awaitPartitions(2, first, second);
        second.close();
        second = classic(group);
        second.subscribe(List.of(topic));
        awaitPartitions(2, first, second);
        assertEquals(GroupType.CLASSIC, type(group));
        first.close();
        second.close();
    }

    private static GroupType type(String group) throws Exception {
        try (Admin admin = Broker.admin()) {
            return admin.describeConsumerGroups(List.of(group)).all().get(Broker.SECONDS, TimeUnit.SECONDS).get(group).type();
        }
    }

    @SafeVarargs
    private static void awaitPartitions(int each, Consumer<String, String>... members) throws Exception {
        Broker.eventually("each of " + members.length + " members owns " + each, () -> {
            for (var member : members) {
                member.poll(Duration.ofMillis(20));
            }
            return List.of(members).stream().map(member -> member.assignment().size()).toList();
        }, sizes -> sizes.stream().allMatch(size -> size == each));
    }
}
