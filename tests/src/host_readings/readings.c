// Changes the wall clock and the free space that a process reads. A symbolic link in MARKS holds each value.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <time.h>
#include <unistd.h>

// Returns the value of this kind for `process`, or 0.
static long long mark(const char *kind, int process) {
    char path[sizeof MARKS + 32], text[32] = {0};
    int saved = errno;
    snprintf(path, sizeof path, MARKS "/%s-%d", kind, process);
    long long value = readlink(path, text, sizeof text - 1) > 0 ? atoll(text) : 0;
    errno = saved;
    return value;
}

static long long inherited_offset;

__attribute__((constructor)) static void inherit_offset(void) {
    inherited_offset = mark("clock", 0);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += inherited_offset + mark("clock", getpid());
    return result;
}

int statvfs(const char *path, struct statvfs *disk) {
    int (*real)(const char *, struct statvfs *) = dlsym(RTLD_NEXT, "statvfs");
    int result = real(path, disk);
    long long free_bytes = mark("free", getpid());
    if (result == 0 && free_bytes > 0) disk->f_bfree = disk->f_bavail = free_bytes / disk->f_frsize;
    return result;
}
