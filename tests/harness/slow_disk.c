/* For LD_PRELOAD: delays fdatasync while the file exists that SLOW_DISK names.
 *
 * That file has a number of milliseconds, and a part of the paths that are delayed. With 0, a sync waits until the file is gone.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static void wait_ms(int ms) {
    struct timespec left = {ms / 1000, ms % 1000 * 1000000L};
    while (nanosleep(&left, &left) != 0) {
    }
}

int fdatasync(int file) {
    FILE *rule = fopen(getenv("SLOW_DISK"), "re");
    if (rule) {
        char part[256], link[64], path[4096] = "";
        int ms, is_read = fscanf(rule, "%d %255s", &ms, part) == 2;
        fclose(rule);
        snprintf(link, sizeof link, "/proc/self/fd/%d", file);
        if (is_read && readlink(link, path, sizeof path - 1) > 0 && strstr(path, part)) {
            wait_ms(ms);
            while (ms == 0 && access(getenv("SLOW_DISK"), F_OK) == 0) {
                wait_ms(200);
            }
        }
    }
    return syscall(SYS_fdatasync, file);
}
