/*
 * Clock functions that give a running server its own clocks, even if it is linked statically.
 *
 * The vDSO is a small library that the kernel maps into every process, and programs read the clock through it.
 * process_clocks.py writes this code into a server's vDSO, and makes the original functions jump here.
 *
 *     gcc @vdso.flags -o vdso.bin vdso.c
 *
 * The result is raw, position-independent code. It begins with a jump for each function, eight bytes apart. Then come
 * a mark, and the settings, which process_clocks.py writes.
 *
 * Limits: x86-64. Sleeps, file times and direct system calls still use the kernel's clock.
 */

#if !defined(__x86_64__) || !defined(__LP64__)
#error "only x86-64 is known"
#endif

#define SYS_clock_gettime 228
#define REALTIME 0
#define MONOTONIC 1
#define MONOTONIC_RAW 4
#define REALTIME_COARSE 5
#define MONOTONIC_COARSE 6
#define BOOTTIME 7
#define SECOND 1000000000L
#define MILLION 1000000L

struct timespec { long seconds, nanoseconds; };
struct timeval { long seconds, microseconds; };

struct settings {
    long sequence;         /* odd while a write is in progress */
    long offset;           /* how far the wall clock was ahead at the anchor, in ns */
    long rate;             /* how much too fast it has run since the anchor, in ppm */
    long anchor;           /* the kernel's wall clock when the rate was set, in ns */
    long frozen;           /* whether the wall clock stands still */
    long frozen_at;        /* what it shows meanwhile, in ns */
    long monotonic;        /* whether offset and rate apply to the monotonic clocks, too */
    long monotonic_anchor; /* the kernel's monotonic clock when the rate was set, in ns */
};

__asm__(".section .head, \"ax\"\n"
        "jmp our_clock_gettime\n.balign 8\n"
        "jmp our_gettimeofday\n.balign 8\n"
        "jmp our_time\n.balign 8\n"
        ".ascii \"splitbrn\"\n"
        ".globl settings\n.hidden settings\n"
        "settings: .zero 64\n"
        ".text\n");

extern struct settings settings __attribute__((visibility("hidden")));

static long system_call(long number, long a, long b, long c, long d, long e, long f) {
    long result;
    register long fourth __asm__("r10") = d;
    register long fifth __asm__("r8") = e;
    register long sixth __asm__("r9") = f;
    __asm__ volatile("syscall"
                     : "=a"(result)
                     : "a"(number), "D"(a), "S"(b), "d"(c), "r"(fourth), "r"(fifth), "r"(sixth)
                     : "rcx", "r11", "memory");
    return result;
}

/* Copies the settings under their seqlock: retries if a write was in progress, or happened meanwhile. */
static void copy_settings(struct settings *out) {
    for (;;) {
        long before = __atomic_load_n(&settings.sequence, __ATOMIC_ACQUIRE);
        for (unsigned i = 0; i < sizeof *out / sizeof(long); i++)
            ((long *)out)[i] = __atomic_load_n((long *)&settings + i, __ATOMIC_RELAXED);
        __atomic_thread_fence(__ATOMIC_ACQUIRE);
        if (!(before & 1) && __atomic_load_n(&settings.sequence, __ATOMIC_RELAXED) == before) return;
    }
}

/* How far a clock is ahead, `since` ns after its anchor. The product is split so that it cannot overflow. */
static long offset_ns(const struct settings *current, long since) {
    return current->offset + since / MILLION * current->rate + since % MILLION * current->rate / MILLION;
}

static int is_wall(int clock) { return clock == REALTIME || clock == REALTIME_COARSE; }

static int is_monotonic(int clock) {
    return clock == MONOTONIC || clock == MONOTONIC_RAW || clock == MONOTONIC_COARSE || clock == BOOTTIME;
}

/* Returns clock readings in ns, or the kernel's negative error code. */
static long read_clock_ns(int clock) {
    struct timespec kernel;
    struct settings current;
    long error = system_call(SYS_clock_gettime, clock, (long)&kernel, 0, 0, 0, 0);
    if (error < 0) return error;
    long true_ns = kernel.seconds * SECOND + kernel.nanoseconds;
    copy_settings(&current);
    if (is_wall(clock) && current.frozen) return current.frozen_at;
    if (is_wall(clock)) return true_ns + offset_ns(&current, true_ns - current.anchor);
    if (is_monotonic(clock) && current.monotonic)
        return true_ns + offset_ns(&current, true_ns - current.monotonic_anchor);
    return true_ns;
}

__attribute__((visibility("hidden"), used)) int our_clock_gettime(int clock, struct timespec *out) {
    if (!is_wall(clock) && !is_monotonic(clock))
        return (int)system_call(SYS_clock_gettime, clock, (long)out, 0, 0, 0, 0);
    long ns = read_clock_ns(clock);
    if (ns < 0 && ns > -4096) return (int)ns; /* the range of error codes */
    out->seconds = ns / SECOND;
    out->nanoseconds = ns % SECOND;
    return 0;
}

__attribute__((visibility("hidden"), used)) int our_gettimeofday(struct timeval *out, int *zone) {
    long ns = read_clock_ns(REALTIME);
    if (out) {
        out->seconds = ns / SECOND;
        out->microseconds = ns % SECOND / 1000;
    }
    if (zone) zone[0] = zone[1] = 0;
    return 0;
}

__attribute__((visibility("hidden"), used)) long our_time(long *out) {
    long seconds = read_clock_ns(REALTIME) / SECOND;
    if (out) *out = seconds;
    return seconds;
}
