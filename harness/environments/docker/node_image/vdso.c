/*
 * Put into the vDSO of a running server from outside (process_clocks.py): gives it clocks of its own, static programs
 * included. The vDSO is where the kernel keeps, in every process, the functions by which programs read the clock; the
 * first bytes of these are made to jump here.
 *
 *     gcc @vdso.flags -o vdso.bin vdso.c
 *
 * The result is plain bytes that run wherever they are put. They begin with a jump for each function, eight bytes apart,
 * then a mark, then the settings, which are written from outside.
 *
 * Limits: x86-64. Sleeps, file times, and system calls that a program makes by itself go by the kernel's clock.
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
    long sequence;
    long offset;           /* of the wall clock, in ns, at the anchor */
    long rate;             /* ppm by which it runs too fast since the anchor */
    long anchor;           /* the kernel's wall clock when the rate was set, in ns */
    long frozen;           /* whether the wall clock stands at: */
    long frozen_at;
    long monotonic;        /* whether monotonic clocks go wrong by offset and rate, too */
    long monotonic_anchor; /* the kernel's monotonic clock when the rate was set, in ns */
};

__asm__(".section .head, \"ax\"\n"
        "jmp show_clock\n.balign 8\n"
        "jmp show_day\n.balign 8\n"
        "jmp show_time\n.balign 8\n"
        ".ascii \"splitbrn\"\n"
        ".globl settings\n.hidden settings\n"
        "settings: .zero 64\n"
        ".text\n");

extern struct settings settings __attribute__((visibility("hidden")));

static long call(long number, long a, long b, long c, long d, long e, long f) {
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

/* The settings as one write left them, never half of two. */
static void copy(struct settings *out) {
    for (;;) {
        long before = __atomic_load_n(&settings.sequence, __ATOMIC_ACQUIRE);
        for (unsigned i = 0; i < sizeof *out / sizeof(long); i++)
            ((long *)out)[i] = __atomic_load_n((long *)&settings + i, __ATOMIC_RELAXED);
        __atomic_thread_fence(__ATOMIC_ACQUIRE);
        if (!(before & 1) && __atomic_load_n(&settings.sequence, __ATOMIC_RELAXED) == before) return;
    }
}

static long wrong_by(const struct settings *now, long since) {
    return now->offset + since / MILLION * now->rate + since % MILLION * now->rate / MILLION;
}

static int is_wall(int clock) { return clock == REALTIME || clock == REALTIME_COARSE; }

static int is_monotonic(int clock) {
    return clock == MONOTONIC || clock == MONOTONIC_RAW || clock == MONOTONIC_COARSE || clock == BOOTTIME;
}

/* What a clock shows, in ns; below zero: the kernel's error. */
static long shows(int clock) {
    struct timespec kernel;
    struct settings now;
    long error = call(SYS_clock_gettime, clock, (long)&kernel, 0, 0, 0, 0);
    if (error < 0) return error;
    long true_ns = kernel.seconds * SECOND + kernel.nanoseconds;
    copy(&now);
    if (is_wall(clock)) return now.frozen ? now.frozen_at : true_ns + wrong_by(&now, true_ns - now.anchor);
    if (is_monotonic(clock) && now.monotonic) return true_ns + wrong_by(&now, true_ns - now.monotonic_anchor);
    return true_ns;
}

__attribute__((visibility("hidden"), used)) int show_clock(int clock, struct timespec *out) {
    if (!is_wall(clock) && !is_monotonic(clock)) return (int)call(SYS_clock_gettime, clock, (long)out, 0, 0, 0, 0);
    long ns = shows(clock);
    if (ns < 0 && ns > -4096) return (int)ns;
    out->seconds = ns / SECOND;
    out->nanoseconds = ns % SECOND;
    return 0;
}

__attribute__((visibility("hidden"), used)) int show_day(struct timeval *out, int *zone) {
    long ns = shows(REALTIME);
    if (out) {
        out->seconds = ns / SECOND;
        out->microseconds = ns % SECOND / 1000;
    }
    if (zone) zone[0] = zone[1] = 0;
    return 0;
}

__attribute__((visibility("hidden"), used)) long show_time(long *out) {
    long seconds = shows(REALTIME) / SECOND;
    if (out) *out = seconds;
    return seconds;
}
