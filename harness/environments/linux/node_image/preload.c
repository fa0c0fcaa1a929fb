/*
 * Preloaded into a server (faketime_clocks.py): sends its readings of the wall clock to libfaketime, and tells what
 * time it is inside that process.
 *
 * libfaketime is not preloaded itself, because it would also replace the functions that wait. Version 0.9.10 gets
 * these wrong for monotonic clocks: Python's time.sleep fails with EINVAL.
 *
 * One more thread, the witness, sleeps until it gets the signal QUESTION. It then reads the wall clock as the
 * program's own code does, and writes the offset from the kernel's clock into its name: "sb+5000" is 5,000 ms ahead.
 * A name needs no file descriptor, which a server might close, and anybody can read it in /proc.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define QUESTION (SIGRTMAX - 3)
#define SAMPLES 5

typedef int (*clock_function)(clockid_t, struct timespec *);

static clock_function kernel_clock;
static clock_function shifted_clock;
static pthread_mutex_t turn = PTHREAD_MUTEX_INITIALIZER;
static __thread int is_in_libfaketime __attribute__((tls_model("initial-exec")));

static void take_turn(void)
{
    pthread_mutex_lock(&turn);
}

static void end_turn(void)
{
    pthread_mutex_unlock(&turn);
}

/* libfaketime reads a file into global variables. No other thread, signal handler or cancellation may get between. */
static int ask_libfaketime(clockid_t clock, struct timespec *now)
{
    sigset_t all, signals;
    int cancellation;
    int error = errno;

    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &signals);
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &cancellation);
    take_turn();
    is_in_libfaketime = 1;
    int result = shifted_clock(clock, now);
    is_in_libfaketime = 0;
    end_turn();
    pthread_setcancelstate(cancellation, NULL);
    pthread_sigmask(SIG_SETMASK, &signals, NULL);
    errno = error;
    return result;
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    int is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    if (is_wall && shifted_clock && !is_in_libfaketime)
        return ask_libfaketime(clock, now);
    if (kernel_clock)
        return kernel_clock(clock, now);
    return syscall(SYS_clock_gettime, clock, now); /* a library that is set up before us */
}

int gettimeofday(struct timeval *result, void *zone)
{
    struct timeval *volatile wanted = result; /* may be NULL, although the header says otherwise */
    struct timespec now;

    clock_gettime(CLOCK_REALTIME, &now);
    if (wanted)
        TIMESPEC_TO_TIMEVAL(wanted, &now);
    return zone ? syscall(SYS_gettimeofday, NULL, zone) : 0;
}

time_t time(time_t *result)
{
    struct timespec now;

    clock_gettime(CLOCK_REALTIME, &now);
    if (result)
        *result = now.tv_sec;
    return now.tv_sec;
}

int timespec_get(struct timespec *now, int base)
{
    return base == TIME_UTC && clock_gettime(CLOCK_REALTIME, now) == 0 ? base : 0;
}

static long long read_ns(clock_function clock)
{
    struct timespec now;
    clock(CLOCK_REALTIME, &now);
    return now.tv_sec * 1000000000LL + now.tv_nsec;
}

/* The fastest sample is the most exact one. */
static long long measure_offset_ns(void)
{
    long long fastest = -1;
    long long offset = 0;
    for (int sample = 0; sample < SAMPLES; sample++) {
        long long before = read_ns(kernel_clock);
        long long shown = read_ns(clock_gettime);
        long long took = read_ns(kernel_clock) - before;
        if (fastest < 0 || took < fastest) {
            fastest = took;
            offset = shown - before - took / 2;
        }
    }
    return offset;
}

static void *answer_questions(void *unused)
{
    sigset_t question;
    sigemptyset(&question);
    sigaddset(&question, QUESTION);
    prctl(PR_SET_NAME, "sb?");
    for (;;) {
        char name[32];
        if (sigwaitinfo(&question, NULL) != QUESTION)
            continue;
        snprintf(name, sizeof name, "sb%+.0f", measure_offset_ns() / 1e6);
        prctl(PR_SET_NAME, name);
    }
    return unused;
}

/* libfaketime makes two files in /dev/shm, which a killed server would leave behind. An offset needs neither. */
static void forget_shared_memory(void)
{
    char name[64];
    snprintf(name, sizeof name, "/faketime_sem_%ld", (long)getpid());
    sem_unlink(name);
    snprintf(name, sizeof name, "/faketime_shm_%ld", (long)getpid());
    shm_unlink(name);
    unsetenv("FAKETIME_SHARED");
}

__attribute__((constructor)) static void start(void)
{
    sigset_t all, before;
    pthread_t thread;

    kernel_clock = (clock_function)dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("SPLITBRAIN_LIBFAKETIME");
    void *library = path ? dlopen(path, RTLD_NOW | RTLD_LOCAL) : NULL;
    if (!library)
        return; /* faketime_clocks.py notices that it is missing */
    forget_shared_memory();
    pthread_atfork(take_turn, end_turn, end_turn);
    shifted_clock = (clock_function)dlsym(library, "clock_gettime");

    /* The thread inherits this mask, so it takes none of the server's signals. */
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pthread_create(&thread, NULL, answer_questions, NULL);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
}
