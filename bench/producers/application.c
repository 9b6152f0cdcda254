// An application on librdkafka: producers and two consumer groups. It is in C to leave the CPU to the brokers.
//
//     application TOPIC PRODUCERS [KEY=VALUE]...
//
// `src/loads/cluster/application.rs` describes what it reads and prints.

#include <pthread.h>

#include "librdkafka.h"

enum { KEYS = 100000, BODIES = 1000, ID_AT = 7, ID_DIGITS = 12, MAX_UNREAD = 25000 };
enum { GRACE_US = 200000, DRAIN_TIMEOUT_US = 90000000 };

static struct group { void *consumer; int *waits; _Atomic long received; } groups[2];
static _Atomic long first, count, rate, begin, limit, late;

static long due(long number) { return begin + number * 1000000 / rate; }
static long received(void) { return groups[groups[1].received < groups[0].received].received; }
static int ascending(const void *a, const void *b) { return *(const int *)a - *(const int *)b; }

static void *client(char **settings, const char *group) {
    void *config = configuration(settings);
    if (group) {
        set(config, "group.id", group);
        set(config, "auto.offset.reset", "earliest");
    }
    return start(group ? CONSUMER : PRODUCER, config);
}

static void *consume(void *argument) {
    for (struct group *group = argument;;) {
        struct message *message = rd_kafka_consumer_poll(group->consumer, 1000);
        if (!message) continue;
        if (!message->error && message->key) {
            require(message->length > ID_AT + ID_DIGITS, "a record is truncated");
            long number = atol(message->value + ID_AT) - first;
            require(number >= 0 && number < count && !group->waits[number], "a group read a record twice");
            group->waits[number] = now() - due(number) + 1;
            if (limit && group->waits[number] >= limit) late++;
            group->received++;
        }
        rd_kafka_message_destroy(message);
    }
    return NULL;
}

static long produce(void **topics, int producers, char **bodies) {
    long sent = 0, window = rate / 2 < MAX_UNREAD ? rate / 2 : MAX_UNREAD;
    size_t length = strlen(bodies[0]);
    for (long time; sent < count && late <= count / 50 && (time = now()) < due(count) + GRACE_US;) {
        if (time < due(sent) || sent - received() > window) {
            usleep(1000);
            continue;
        }
        long id = first + sent++;
        char key[16], *value = bodies[id % BODIES];
        for (long at = ID_DIGITS, rest = id; at--; rest /= 10) value[ID_AT + at] = '0' + rest % 10;
        int key_length = sprintf(key, "key-%ld", id % KEYS);
        int failed = rd_kafka_produce(topics[id % producers], ANY_PARTITION, COPY, value, length, key, key_length, NULL);
        require(!failed, "the producer rejected a record");
    }
    return sent;
}

static char *body(void) {
    char text[1024], *end = text + sprintf(text, "{\"id\":\"%0*d\"", ID_DIGITS, 0);
    for (int field = 0; field < 36; field++) end += sprintf(end, ",\"field_%02d\":\"value %07d\"", field, rand() % 10000000);
    strcpy(end, "}");
    return strdup(text);
}

// Prints the p99 of each of these equal parts of the schedule, as far as it was sent.
static void print_intervals(long intervals, long sent) {
    int *waits = calloc(2 * (count / intervals + 1), sizeof *waits);
    for (long index = 0; index < intervals; index++) {
        long from = count * index / intervals, to = count * (index + 1) / intervals;
        long length = (to < sent ? to : sent) - from;
        if (length <= 0) break;
        for (int group = 0; group < 2; group++)
            memcpy(waits + group * length, groups[group].waits + from, length * sizeof *waits);
        qsort(waits, 2 * length, sizeof *waits, ascending);
        printf("%d ", waits[2 * length * 99 / 100]);
    }
    puts("");
    free(waits);
}

int main(int argc, char **argv) {
    require(argc > 2 && atoi(argv[2]) > 0, "usage: application TOPIC PRODUCERS [KEY=VALUE]...");
    setlinebuf(stdout);
    int producers = atoi(argv[2]);
    void *topics[producers], *subscription = rd_kafka_topic_partition_list_new(1);
    char *bodies[BODIES], name[256];
    for (int index = 0; index < BODIES; index++) bodies[index] = body();
    for (int index = 0; index < producers; index++) topics[index] = rd_kafka_topic_new(client(argv + 3, NULL), argv[1], NULL);
    rd_kafka_topic_partition_list_add(subscription, argv[1], ANY_PARTITION);
    for (int index = 0; index < 2; index++) {
        pthread_t thread;
        snprintf(name, sizeof name, "%s-%d", argv[1], index);
        groups[index].consumer = client(argv + 3, name);
        require(rd_kafka_subscribe(groups[index].consumer, subscription) == 0, "cannot subscribe");
        require(pthread_create(&thread, NULL, consume, &groups[index]) == 0, "cannot start a thread");
    }
    for (char text[128]; fgets(text, sizeof text, stdin);) {
        long line[4] = {0};
        require(sscanf(text, "%ld %ld %ld %ld", &line[0], &line[1], &line[2], &line[3]) >= 3, "a line has too few numbers");
        int *waits = calloc(2 * line[1], sizeof *waits);
        for (int index = 0; index < 2; index++) {
            groups[index].waits = waits + index * line[1];
            groups[index].received = 0;
        }
        rate = line[0];
        count = line[1];
        limit = line[2];
        late = 0;
        begin = now();
        long sent = produce(topics, producers, bodies);
        for (long deadline = now() + DRAIN_TIMEOUT_US; received() < sent; usleep(5000))
            require(now() < deadline, "a group did not read every record");
        first += sent;
        puts("done");
        if (line[3]) print_intervals(line[3], sent);
        memmove(waits + sent, groups[1].waits, sent * sizeof *waits);
        qsort(waits, 2 * sent, sizeof *waits, ascending);
        printf("%ld %d %d\n", sent, waits[sent], waits[2 * sent * 99 / 100]);
        free(waits);
    }
    _exit(0);
}
