// A TUN interface that returns every packet to the kernel after a delay. It works on kernels without netem.
//
//     slow_link NAME MICROSECONDS
//
// Prints a line when the interface exists, and exits at the end of its standard input.

#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

enum { MAX_PACKETS = 1024 };
static struct packet { long due, length; char bytes[65536]; } queue[MAX_PACKETS];

static long now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000 + time.tv_nsec;
}

int main(int argc, char **argv) {
    if (argc != 3) errx(2, "usage: slow_link NAME MICROSECONDS");
    struct ifreq interface = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(interface.ifr_name, IFNAMSIZ, "%s", argv[1]);
    int tun = open("/dev/net/tun", O_RDWR);
    if (tun < 0 || ioctl(tun, TUNSETIFF, &interface)) err(1, "cannot create a TUN interface");
    // Otherwise, busy brokers lengthen the delay.
    if (sched_setscheduler(0, SCHED_FIFO, &(struct sched_param){1})) warn("cannot get real-time priority");
    dprintf(STDOUT_FILENO, "ready\n");
    for (long head = 0, tail = 0, delay = atol(argv[2]) * 1000;;) {
        struct packet *oldest = &queue[head % MAX_PACKETS], *newest = &queue[tail % MAX_PACKETS];
        long wait = oldest->due - now();
        if (head < tail && wait <= 0) {
            if (write(tun, oldest->bytes, oldest->length) < 0) err(1, "cannot deliver a packet");
            head++;
            continue;
        }
        struct pollfd inputs[] = {{STDIN_FILENO, POLLIN, 0}, {tun, tail - head < MAX_PACKETS ? POLLIN : 0, 0}};
        ppoll(inputs, 2, head < tail ? &(struct timespec){wait / 1000000000, wait % 1000000000} : NULL, NULL);
        if (inputs[0].revents) return 0;
        if (inputs[1].revents) {
            newest->length = read(tun, newest->bytes, sizeof newest->bytes);
            if (newest->length < 0) err(1, "cannot read a packet");
            newest->due = now() + delay;
            tail++;
        }
    }
}
