// Preloaded into a daemon: after the link MARKS/sleep has changed, the first read or sync of a file that matches FILES
// starts a wait of WAKE_SECONDS, which all such calls of the process share.
#define _GNU_SOURCE
#include <fnmatch.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static pthread_mutex_t waking = PTHREAD_MUTEX_INITIALIZER;
static long last_sleep;

static void wake(int fd) {
    char link[32], path[4096] = {0}, mark[32] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0 || fnmatch(FILES, path, 0)) return;
    pthread_mutex_lock(&waking);
    if (readlink(MARKS "/sleep", mark, sizeof mark - 1) > 0 && atol(mark) != last_sleep) {
        last_sleep = atol(mark);
        for (unsigned left = WAKE_SECONDS; left > 0;) left = sleep(left);
    }
    pthread_mutex_unlock(&waking);
}

ssize_t pread(int fd, void *to, size_t size, off_t at) {
    wake(fd);
    return syscall(SYS_pread64, fd, to, size, at);
}

ssize_t pread64(int, void *, size_t, off_t) __attribute__((alias("pread")));

int fsync(int fd) {
    wake(fd);
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    wake(fd);
    return syscall(SYS_fdatasync, fd);
}
