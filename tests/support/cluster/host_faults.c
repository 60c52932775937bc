/* A library to preload that delays a process's syncs, drops its packets and shifts its clock. See host_faults.py. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/filter.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define VARIABLE "HOST_FAULTS"
#define STEP_NS 5000000
#define REAL(name) static __typeof__(name) *real; if (!real) real = dlsym(RTLD_NEXT, #name)

/* The control file, which all processes of a host share with the test. `_Control` in host_faults.py mirrors it. */
struct control {
    volatile int64_t clock_offset_s, sync_delay_ms, delayed_syncs, loss_percent;
    char under[1024];
};

/* A program that is given a data directory runs on that directory's host, and so do its children. */
__attribute__((constructor)) static void choose_host(int count, char **arguments) {
    char path[PATH_MAX];
    for (int i = 1; i + 1 < count; i++) {
        if (strcmp(arguments[i], "--data-dir") == 0) {
            snprintf(path, sizeof path, "%s.faults", arguments[i + 1]);
            setenv(VARIABLE, path, 1);
        }
    }
}

/* Maps the file at its first use, because the forks of a fork server set the variable after they have started. */
static struct control *control(void) {
    static struct control no_faults, *mapped;
    const char *path = mapped ? NULL : getenv(VARIABLE);
    if (path) {
        int saved = errno, fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0666);
        void *memory = MAP_FAILED;
        if (fd >= 0 && ftruncate(fd, sizeof no_faults) == 0)
            memory = mmap(NULL, sizeof no_faults, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
        if (fd >= 0) close(fd);
        mapped = memory == MAP_FAILED ? &no_faults : memory;
        errno = saved;
    }
    return mapped ? mapped : &no_faults;
}

static int64_t monotonic_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static int is_under(int fd, const char *directory) {
    char link[32], path[PATH_MAX] = "";
    size_t length = strlen(directory);
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strncmp(path, directory, length) == 0
        && (path[length] == '/' || path[length] == '\0');
}

/* The delay is read again at each step, so a sync that is waiting ends when the fault does. */
static void delay_sync(int fd) {
    struct control *faults = control();
    if (!faults->sync_delay_ms || !is_under(fd, faults->under)) return;
    __sync_fetch_and_add(&faults->delayed_syncs, 1);
    for (int64_t began = monotonic_ms(); monotonic_ms() - began < faults->sync_delay_ms;)
        nanosleep(&(struct timespec){0, STEP_NS}, NULL);
}

int fsync(int fd) {
    REAL(fsync);
    delay_sync(fd);
    return real(fd);
}

int fdatasync(int fd) {
    REAL(fdatasync);
    delay_sync(fd);
    return real(fd);
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t offset) {
    REAL(pwrite64);
    if (control()->sync_delay_ms && (fcntl(fd, F_GETFL) & O_DSYNC)) delay_sync(fd);
    return real(fd, data, size, offset);
}

/* Attaches or detaches a socket filter that drops incoming packets at random, so that TCP really retransmits. */
static void filter_packets(int fd) {
    static int was_lossy;
    int percent = control()->loss_percent, domain = 0;
    socklen_t size = sizeof domain, attached = 0;
    if (percent) was_lossy = 1;
    if (!was_lossy || getsockopt(fd, SOL_SOCKET, SO_DOMAIN, &domain, &size) || domain == AF_UNIX) return;
    if (getsockopt(fd, SOL_SOCKET, SO_GET_FILTER, NULL, &attached) || !attached == !percent) return;
    struct sock_filter code[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, SKF_AD_OFF + SKF_AD_RANDOM),
        BPF_JUMP(BPF_JMP | BPF_JGE | BPF_K, UINT32_MAX / 100 * percent, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, UINT32_MAX),
        BPF_STMT(BPF_RET | BPF_K, 0),
    };
    struct sock_fprog program = {sizeof code / sizeof *code, code};
    if (setsockopt(fd, SOL_SOCKET, percent ? SO_ATTACH_FILTER : SO_DETACH_FILTER, &program, sizeof program) && percent) {
        perror("host_faults.c cannot drop packets");
        abort();
    }
}

ssize_t recv(int fd, void *data, size_t size, int flags) {
    REAL(recv);
    filter_packets(fd);
    return real(fd, data, size, flags);
}

ssize_t recvfrom(int fd, void *restrict data, size_t size, int flags, __SOCKADDR_ARG from, socklen_t *restrict length) {
    REAL(recvfrom);
    filter_packets(fd);
    return real(fd, data, size, flags, from, length);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    REAL(clock_gettime);
    int failed = real(clock, now);
    if (!failed && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        now->tv_sec += control()->clock_offset_s;
    return failed;
}

time_t time(time_t *out) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (out) *out = now.tv_sec;
    return now.tv_sec;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec exact;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &exact);
    now->tv_sec = exact.tv_sec;
    now->tv_usec = exact.tv_nsec / 1000;
    return 0;
}
