/* Delays and logs fsync, fdatasync and syncfs (LD_PRELOAD). slow_syncs.py writes the files that control it.
 *
 * A sync waits for as many milliseconds as the file "sync-delay" says, in the nearest folder above the synced file that has
 * one. The file is read again while the sync waits, so a stall ends as soon as the file is removed. Each delayed sync appends
 * one byte to "sync-count" in that folder.
 *
 * If the variable SYNC_LOG names a file, every sync appends a line with the synced path to it.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define STEP_MS 50

static int open_in(const char *folder, const char *name, int flags) {
    char path[PATH_MAX + 16];
    snprintf(path, sizeof path, "%s/%s", folder, name);
    return open(path, flags | O_CLOEXEC, 0644);
}

static long delay_ms(const char *folder) {
    char text[16] = "";
    int file = open_in(folder, "sync-delay", O_RDONLY);
    if (file < 0) return 0;
    ssize_t length = read(file, text, sizeof text - 1);
    close(file);
    return length > 0 ? atol(text) : 0;
}

static long now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static void log_sync(const char *path) {
    const char *name = getenv("SYNC_LOG");
    int log = name ? open(name, O_WRONLY | O_APPEND | O_CLOEXEC) : -1;
    if (log < 0) return;
    char line[PATH_MAX + 1];
    (void)!write(log, line, snprintf(line, sizeof line, "%s\n", path));
    close(log);
}

static void delay(int synced) {
    char link[32], folder[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", synced);
    if (readlink(link, folder, sizeof folder - 1) <= 0) return;
    log_sync(folder);
    while (!delay_ms(folder)) {
        char *slash = strrchr(folder, '/');
        if (!slash || slash == folder) return;
        *slash = '\0';
    }
    int count = open_in(folder, "sync-count", O_WRONLY | O_CREAT | O_APPEND);
    if (count >= 0) {
        (void)!write(count, ".", 1);
        close(count);
    }
    long began_ms = now_ms(), left_ms;
    while ((left_ms = began_ms + delay_ms(folder) - now_ms()) > 0) usleep(1000 * (left_ms < STEP_MS ? left_ms : STEP_MS));
}

int fsync(int file) {
    delay(file);
    return (int)syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    delay(file);
    return (int)syscall(SYS_fdatasync, file);
}

int syncfs(int file) {
    delay(file);
    return (int)syscall(SYS_syncfs, file);
}
