// A preloaded library that delays single threads when they wake, as the scheduler of a busy machine does.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <linux/futex.h>
#include <poll.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define THREAD_LOCAL static __thread __attribute__((tls_model("initial-exec")))

static const double CHANCE_PER_WAKE_UP = 0.1;
// After a delay, a thread runs undisturbed for three times as long. So it loses at most a quarter of its time.
static const double REST_FACTOR = 3;

static double max_delay_ms = 400;
THREAD_LOCAL unsigned seed;
THREAD_LOCAL double rest_end_ms;

__attribute__((constructor)) static void configure(void) {
    const char *value = getenv("MAX_DELAY_MS");
    if (value) max_delay_ms = atof(value);
}

static double now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1e3 + now.tv_nsec / 1e6;
}

static double uniform(void) {
    if (!seed) seed = (uint64_t)(now_ms() * 1e6) ^ (uintptr_t)&seed;
    return (double)rand_r(&seed) / RAND_MAX;
}

static void maybe_delay(void) {
    if (uniform() >= CHANCE_PER_WAKE_UP || now_ms() < rest_end_ms) return;
    // The sixth power makes most delays short, and a few long.
    double ms = max_delay_ms;
    double factor = uniform();
    for (int power = 0; power < 6; power++) ms *= factor;
    rest_end_ms = now_ms() + ms * (1 + REST_FACTOR);
    struct timespec delay = {ms / 1000, (long)(ms * 1e6) % 1000000000};
    int call_errno = errno;
    nanosleep(&delay, NULL);
    errno = call_errno;
}

#define DELAY_AFTER(type, name, parameters, arguments) \
    type name parameters { \
        static type (*original) parameters; \
        if (!original) original = dlsym(RTLD_NEXT, #name); \
        type result = original arguments; \
        maybe_delay(); \
        return result; \
    }

DELAY_AFTER(int, epoll_wait, (int fd, struct epoll_event *events, int count, int ms), (fd, events, count, ms))
DELAY_AFTER(int, poll, (struct pollfd *fds, nfds_t count, int ms), (fds, count, ms))
DELAY_AFTER(int, fdatasync, (int fd), (fd))
DELAY_AFTER(int, fsync, (int fd), (fd))
DELAY_AFTER(ssize_t, send, (int fd, const void *data, size_t size, int flags), (fd, data, size, flags))
DELAY_AFTER(int, pthread_cond_wait, (pthread_cond_t *event, pthread_mutex_t *lock), (event, lock))
DELAY_AFTER(int, pthread_cond_timedwait, (pthread_cond_t *event, pthread_mutex_t *lock, const struct timespec *end),
            (event, lock, end))

// Rust's threads wait on futexes through this function.
long syscall(long number, ...) {
    static long (*original)(long, ...);
    if (!original) original = dlsym(RTLD_NEXT, "syscall");
    long words[6];
    va_list list;
    va_start(list, number);
    for (int index = 0; index < 6; index++) words[index] = va_arg(list, long);
    va_end(list);
    long result = original(number, words[0], words[1], words[2], words[3], words[4], words[5]);
    int operation = words[1] & FUTEX_CMD_MASK;
    if (number == SYS_futex && (operation == FUTEX_WAIT || operation == FUTEX_WAIT_BITSET)) maybe_delay();
    return result;
}
