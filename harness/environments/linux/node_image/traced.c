/* traced COMMAND...: waits until strace has attached (file_calls.py), and then becomes the command.
 *
 * strace stops a process that it has attached to at every system call. That is slow, and while one thread is held at
 * a crash point, all others would stand still too. It lets other calls pass only if the process has a seccomp filter,
 * which it cannot install from outside. So this program does that.
 *
 * Limits: as under `strace --seccomp-bpf`, set-user-ID programs gain no rights.
 */
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#define PAUSE_US 5000
#define PAUSES_MAX 4000
#define NOT_FOUND 127

/* Two instructions: report the call if it has this number, and else go on. */
#define REPORT(call) BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRACE)

/* The filter reads 32 bits at a time. This is the place of an argument's lower half. */
#define ARGUMENT(position) (offsetof(struct seccomp_data, args[position]) + (__BYTE_ORDER__ == __ORDER_BIG_ENDIAN__ ? 4 : 0))

/* Five instructions: report an open only if its flags can create or empty a file. Most opens do neither, and each
 * report stops the calling thread twice. */
#define REPORT_OPEN(call, flags_position) \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 4), \
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, ARGUMENT(flags_position)), \
    BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, O_CREAT | O_TRUNC, 0, 1), \
    BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_TRACE), \
    BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW)

/* The calls are EVENTS and THREAD_STARTS of file_calls.py. */
static struct sock_filter FILTER[] = {
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
    REPORT(SYS_renameat2),
    REPORT(SYS_fsync),
    REPORT(SYS_fdatasync),
    REPORT(SYS_truncate),
    REPORT(SYS_ftruncate),
    REPORT_OPEN(SYS_openat, 2),
    REPORT(SYS_mkdirat),
    REPORT(SYS_unlinkat),
    REPORT(SYS_set_robust_list),
    REPORT(SYS_set_tid_address),
    REPORT(SYS_sigaltstack),
#ifdef SYS_renameat
    REPORT(SYS_renameat),
#endif
#ifdef SYS_open /* newer processors have none of these */
    REPORT(SYS_rename),
    REPORT(SYS_creat),
    REPORT_OPEN(SYS_open, 1),
    REPORT(SYS_mkdir),
    REPORT(SYS_unlink),
    REPORT(SYS_rmdir),
#endif
    BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
};

static bool is_traced(void) {
    char status[4096] = "";
    FILE *file = fopen("/proc/self/status", "r");
    if (file == NULL) return false;
    size_t size = fread(status, 1, sizeof status - 1, file);
    fclose(file);
    return size > 0 && strstr(status, "TracerPid:\t0\n") == NULL;
}

static bool install_filter(void) {
    struct sock_fprog program = {.len = sizeof FILTER / sizeof *FILTER, .filter = FILTER};
    return prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0 && prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &program) == 0;
}

/* A reported call fails with ENOSYS unless a tracer has requested reports. A filter is permanent, so a child tries. */
static bool does_filter_work(void) {
    pid_t child = fork();
    if (child == 0) {
        bool works = install_filter() && fsync(-1) < 0 && errno == EBADF;
        _exit(works ? 0 : 1);
    }
    int status;
    return child > 0 && waitpid(child, &status, 0) == child && status == 0;
}

int main(int count, char **arguments) {
    if (count < 2) return NOT_FOUND;
    for (int pauses = 0; pauses < PAUSES_MAX && !is_traced(); pauses++) usleep(PAUSE_US);
    if (does_filter_work()) install_filter();
    execvp(arguments[1], arguments + 1);
    perror(arguments[1]);
    return NOT_FOUND;
}
