/* An LD_PRELOAD shim that injects clock and sync faults into a node.

   The file named by TRIREME_SHIM_CLOCK holds two big-endian 64-bit values in milliseconds: the offset of the
   wall clock, and the time that the monotonic clock has missed, as on a suspended machine. While a file with
   that name plus ".no-sync" exists, every sync fails. While one with ".slow-sync" exists, every sync takes
   half a second longer. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile uint64_t *shift;
static char no_sync[4096], slow_sync[4096];

__attribute__((constructor)) static void map_shift(void) {
    const char *path = getenv("TRIREME_SHIM_CLOCK");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (path) {
        snprintf(no_sync, sizeof no_sync, "%s.no-sync", path);
        snprintf(slow_sync, sizeof slow_sync, "%s.slow-sync", path);
    }
    if (file < 0)
        return;
    void *page = mmap(0, 2 * sizeof *shift, PROT_READ, MAP_SHARED, file, 0);
    if (page != MAP_FAILED)
        shift = page;
    close(file);
}

int clock_gettime(clockid_t id, struct timespec *at) {
    int failed = syscall(SYS_clock_gettime, id, at);
    if (!failed && shift && (id == CLOCK_REALTIME || id == CLOCK_MONOTONIC)) {
        int64_t ms = id == CLOCK_REALTIME ? (int64_t)__builtin_bswap64(shift[0]) : -(int64_t)__builtin_bswap64(shift[1]);
        int64_t ns = at->tv_nsec + ms % 1000 * 1000000;
        at->tv_sec += ms / 1000 + (ns >= 1000000000) - (ns < 0);
        at->tv_nsec = ns + (ns < 0 ? 1000000000 : ns >= 1000000000 ? -1000000000 : 0);
    }
    return failed;
}

static int sync_with(long call, int file) {
    if (no_sync[0] && access(no_sync, F_OK) == 0) {
        errno = EIO;
        return -1;
    }
    if (slow_sync[0] && access(slow_sync, F_OK) == 0) {
        struct timespec half = {0, 500000000};
        nanosleep(&half, 0);
    }
    return syscall(call, file);
}

int fdatasync(int file) {
    return sync_with(SYS_fdatasync, file);
}

int fsync(int file) {
    return sync_with(SYS_fsync, file);
}
