// A block device in memory that delays every read, write and flush: a loop device over one file that this program serves
// through FUSE. It works on kernels without dm-delay.
//
//     slow_disk EMPTY_FILE MICROSECONDS MEGABYTES_PER_SECOND
//
// Prints the device's path, and exits at the end of its standard input. The kernel frees the device after its last use.

#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <linux/loop.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define DISK_BYTES (16L << 30)
enum { QUEUE_DEPTH = 32, MAX_WRITE = 128 << 10, MAX_REQUEST = MAX_WRITE + 4096 };

static int fuse;
static char *disk;
static long latency_us, bytes_per_us;

// Transfers share the bandwidth, and their latencies overlap.
static void delay(long bytes) {
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static long busy_until;
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    long now = time.tv_sec * 1000000 + time.tv_nsec / 1000;
    pthread_mutex_lock(&lock);
    long end = busy_until = (busy_until > now ? busy_until : now) + bytes / bytes_per_us;
    pthread_mutex_unlock(&lock);
    usleep(end - now + latency_us);
}

static void respond(struct fuse_in_header *request, int error, void *body, size_t length) {
    struct fuse_out_header header = {sizeof header + length, -error, request->unique};
    if (writev(fuse, (struct iovec[]){{&header, sizeof header}, {body, length}}, 2) < 0) warn("cannot respond");
}

static void *serve(void *buffer) {
    struct fuse_in_header *request = buffer;
    struct fuse_read_in *reading = (void *)(request + 1);
    struct fuse_write_in *writing = (void *)(request + 1);
    struct fuse_init_out init = {
        .major = 7, .minor = 31, .flags = FUSE_ASYNC_DIO, .max_background = QUEUE_DEPTH, .max_write = MAX_WRITE};
    struct fuse_attr_out attributes = {
        .attr_valid = 86400, .attr = {.ino = 1, .size = DISK_BYTES, .mode = S_IFREG | 0600, .nlink = 1}};
    while (read(fuse, request, MAX_REQUEST) > 0) {
        switch (request->opcode) {
        case FUSE_INIT:
            respond(request, 0, &init, sizeof init);
            break;
        case FUSE_GETATTR:
            respond(request, 0, &attributes, sizeof attributes);
            break;
        case FUSE_OPEN:
            respond(request, 0, &(struct fuse_open_out){.open_flags = FOPEN_DIRECT_IO}, sizeof(struct fuse_open_out));
            break;
        case FUSE_READ:
            delay(reading->size);
            respond(request, 0, disk + reading->offset, reading->size);
            break;
        case FUSE_WRITE:
            delay(writing->size);
            memcpy(disk + writing->offset, writing + 1, writing->size);
            respond(request, 0, &(struct fuse_write_out){.size = writing->size}, sizeof(struct fuse_write_out));
            break;
        case FUSE_FSYNC:
            delay(0);
            respond(request, 0, NULL, 0);
            break;
        default:
            respond(request, ENOSYS, NULL, 0);
        }
    }
    return NULL;
}

int main(int argc, char **argv) {
    if (argc != 4 || atol(argv[3]) < 1) errx(2, "usage: slow_disk EMPTY_FILE MICROSECONDS MEGABYTES_PER_SECOND");
    latency_us = atol(argv[2]), bytes_per_us = atol(argv[3]);
    disk = mmap(NULL, DISK_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (disk == MAP_FAILED) err(1, "cannot reserve memory");
    // If this process were the last in the namespace that has the device mounted, its exit would wait for itself.
    if (unshare(CLONE_NEWNS) || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL)) err(1, "cannot unshare mounts");
    char options[128], path[32];
    fuse = open("/dev/fuse", O_RDWR);
    sprintf(options, "fd=%d,rootmode=100000,user_id=0,group_id=0,allow_other", fuse);
    if (fuse < 0 || mount("slow-disk", argv[1], "fuse", 0, options)) err(1, "cannot mount with FUSE");
    for (int index = 0; index < QUEUE_DEPTH; index++) {
        pthread_t thread;
        if (pthread_create(&thread, NULL, serve, malloc(MAX_REQUEST))) errx(1, "cannot start a thread");
    }
    struct stat status;
    int file = open(argv[1], O_RDWR | O_DIRECT);
    if (file < 0 || fstat(file, &status)) err(1, "%s", argv[1]);
    struct loop_config config = {.fd = file, .block_size = 4096, .info.lo_flags = LO_FLAGS_AUTOCLEAR | LO_FLAGS_DIRECT_IO};
    sprintf(path, "/dev/loop%d", ioctl(open("/dev/loop-control", O_RDWR), LOOP_CTL_GET_FREE));
    int device = open(path, O_RDWR), failed = device < 0 || ioctl(device, LOOP_CONFIGURE, &config);
    // Closing sends a request, so it must happen while the threads run.
    close(file);
    if (failed) err(1, "cannot set up %s", path);
    dprintf(STDOUT_FILENO, "%s\n", path);
    while (getchar() != EOF) {}
    close(device);
}
