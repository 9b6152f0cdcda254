// A librdkafka producer that sends as fast as its window of unacknowledged records allows.
//
//     window TOPIC [KEY=VALUE]...
//
// `src/loads/window.rs` describes what it reads and prints.

#include "librdkafka.h"

enum { KEYS = 100000, VALUE_BYTES = 1024, FLUSH_TIMEOUT_MS = 90000 };

static long acknowledged;

static void delivered(void *producer, const struct message *message, void *unused) {
    require(!message->error, "a record was not acknowledged");
    acknowledged++;
}

int main(int argc, char **argv) {
    require(argc > 1, "usage: window TOPIC [KEY=VALUE]...");
    setlinebuf(stdout);
    void *config = configuration(argv + 2);
    rd_kafka_conf_set_dr_msg_cb(config, delivered);
    void *producer = start(PRODUCER, config), *topic = rd_kafka_topic_new(producer, argv[1], NULL);
    char key[16], value[VALUE_BYTES];
    for (int at = 0; at < VALUE_BYTES; at++) value[at] = 'a' + rand() % 26;
    for (long duration, most; scanf("%ld %ld", &duration, &most) == 2;) {
        long begin = now(), sent = 0;
        acknowledged = 0;
        while (sent < most && now() < begin + duration) {
            int key_length = sprintf(key, "key-%ld", sent % KEYS);
            if (rd_kafka_produce(topic, ANY_PARTITION, COPY, value, VALUE_BYTES, key, key_length, NULL) == 0) {
                sent++;
            } else {
                require(rd_kafka_last_error() == QUEUE_FULL, "the producer rejected a record");
                rd_kafka_poll(producer, 100);
            }
        }
        require(rd_kafka_flush(producer, FLUSH_TIMEOUT_MS) == 0 && acknowledged == sent, "records are unacknowledged");
        printf("%ld\n", acknowledged);
    }
    _exit(0);
}
