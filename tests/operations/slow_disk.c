/* For LD_PRELOAD: each fdatasync takes HOLD_MS longer while the file exists that SLOW_DISK names. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int fdatasync(int file) {
    struct timespec left = {HOLD_MS / 1000, HOLD_MS % 1000 * 1000000L};
    if (access(getenv("SLOW_DISK"), F_OK) == 0) {
        while (nanosleep(&left, &left) != 0) {
        }
    }
    return syscall(SYS_fdatasync, file);
}
