/* For LD_PRELOAD: counts the calls of fsync and fdatasync in the 8-byte file COUNTER, which all processes share.
 * Unlike strace, it does not change their timing. */
#include <fcntl.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static uint64_t *counter = MAP_FAILED;

__attribute__((constructor)) static void map_counter(void) {
    int fd = open(COUNTER, O_RDWR);
    if (fd < 0) return;
    counter = mmap(0, sizeof *counter, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
}

static int counted(long call, int fd) {
    if (counter != MAP_FAILED) __atomic_add_fetch(counter, 1, __ATOMIC_RELAXED);
    return syscall(call, fd);
}

int fsync(int fd) { return counted(SYS_fsync, fd); }
int fdatasync(int fd) { return counted(SYS_fdatasync, fd); }
