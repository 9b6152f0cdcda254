// What the programs on librdkafka share.

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

// The library comes from confluent-kafka's wheel, which has no header. These declarations are part of its stable ABI.
struct message { int error; void *topic; int32_t partition; char *value; size_t length; char *key; };
enum { PRODUCER = 0, CONSUMER = 1, ANY_PARTITION = -1, COPY = 2, QUEUE_FULL = -184 };
void *rd_kafka_conf_new(void);
int rd_kafka_conf_set(void *, const char *, const char *, char *, size_t);
void *rd_kafka_new(int, void *, char *, size_t);
void *rd_kafka_topic_new(void *, const char *, void *);
int rd_kafka_produce(void *, int32_t, int, void *, size_t, const void *, size_t, void *);
void *rd_kafka_topic_partition_list_new(int);
void *rd_kafka_topic_partition_list_add(void *, const char *, int32_t);
int rd_kafka_subscribe(void *, const void *);
struct message *rd_kafka_consumer_poll(void *, int);
void rd_kafka_message_destroy(struct message *);
void rd_kafka_conf_set_dr_msg_cb(void *, void (*)(void *, const struct message *, void *));
int rd_kafka_poll(void *, int);
int rd_kafka_flush(void *, int);
int rd_kafka_last_error(void);

static void require(int condition, const char *problem) {
    if (condition) return;
    fprintf(stderr, "%s\n", problem);
    _exit(1);
}

static long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000 + time.tv_nsec / 1000;
}

static void set(void *config, const char *key, const char *value) {
    char error[256];
    require(rd_kafka_conf_set(config, key, value, error, sizeof error) == 0, error);
}

// From KEY=VALUE arguments that end with NULL.
static void *configuration(char **settings) {
    void *config = rd_kafka_conf_new();
    for (; *settings; settings++) {
        char *value = strdup(*settings), *key = strsep(&value, "=");
        set(config, key, value);
        free(key);
    }
    return config;
}

static void *start(int kind, void *config) {
    char error[256];
    void *handle = rd_kafka_new(kind, config, error, sizeof error);
    require(handle != NULL, error);
    return handle;
}
