// A preloaded library that records how much of each file is on the disk: its size at the start of its last fsync.
//
// `synced/INODE.size` in the working directory has that size. The link `synced/INODE` keeps the inode from being used again.

#define _GNU_SOURCE

#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static void record(int file, const struct stat *before) {
    char source[64];
    char path[64];
    mkdir("synced", 0700);
    snprintf(source, sizeof source, "/proc/self/fd/%d", file);
    snprintf(path, sizeof path, "synced/%ju", (uintmax_t)before->st_ino);
    // It fails if the link exists already.
    int linked = linkat(AT_FDCWD, source, AT_FDCWD, path, AT_SYMLINK_FOLLOW);
    (void)linked;

    snprintf(path, sizeof path, "synced/%ju.size", (uintmax_t)before->st_ino);
    int sizes = open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (sizes >= 0) {
        // One write of a fixed length replaces the earlier size, so a kill leaves one of both.
        dprintf(sizes, "%020jd", (intmax_t)before->st_size);
        close(sizes);
    }
}

static int synchronize(long call, int file) {
    struct stat before;
    int is_regular = fstat(file, &before) == 0 && S_ISREG(before.st_mode);
    int result = (int)syscall(call, file);
    if (result == 0 && is_regular) {
        record(file, &before);
    }
    return result;
}

int fsync(int file) {
    return synchronize(SYS_fsync, file);
}

int fdatasync(int file) {
    return synchronize(SYS_fdatasync, file);
}
