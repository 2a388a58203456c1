// Preloaded into a daemon: reads of one block of a marked file fail with EIO. A marked file has the sticky bit, and
// the link MARKS/<device>-<inode> holds the block's offset. The bit keeps a reused inode from inheriting the fault.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

// Returns the offset of the file's bad block, or -1.
static off_t bad_block(int fd) {
    struct stat file;
    char mark[4096], offset[32] = {0};
    if (fstat(fd, &file) || !S_ISREG(file.st_mode) || !(file.st_mode & S_ISVTX)) return -1;
    snprintf(mark, sizeof mark, "%s/%ju-%ju", MARKS, (uintmax_t)file.st_dev, (uintmax_t)file.st_ino);
    return readlink(mark, offset, sizeof offset - 1) > 0 ? atoll(offset) : -1;
}

// Returns whether a read overlaps the bad block, and then sets errno.
static int fails(off_t bad, off_t at, size_t size) {
    if (size == 0 || at >= bad + BLOCK_BYTES || at + (off_t)size <= bad) return 0;
    errno = EIO;
    return 1;
}

ssize_t pread(int fd, void *to, size_t size, off_t at) {
    off_t bad = bad_block(fd);
    return bad >= 0 && fails(bad, at, size) ? -1 : syscall(SYS_pread64, fd, to, size, at);
}

ssize_t pread64(int, void *, size_t, off_t) __attribute__((alias("pread")));

ssize_t read(int fd, void *to, size_t size) {
    off_t bad = bad_block(fd);
    return bad >= 0 && fails(bad, lseek(fd, 0, SEEK_CUR), size) ? -1 : syscall(SYS_read, fd, to, size);
}

// RocksDB reads manifests and write-ahead logs through stdio, which does not call the `read` above.
size_t fread(void *to, size_t size, size_t count, FILE *file) {
    off_t bad = bad_block(fileno(file));
    if (bad >= 0 && fails(bad, ftello(file), size * count)) {
        file->_flags |= _IO_ERR_SEEN;
        return 0;
    }
    size_t (*next)(void *, size_t, size_t, FILE *) = dlsym(RTLD_NEXT, "fread");
    return next(to, size, count, file);
}

size_t fread_unlocked(void *, size_t, size_t, FILE *) __attribute__((alias("fread")));
