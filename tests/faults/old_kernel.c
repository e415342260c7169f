// old_kernel PROGRAM ARGUMENT...: runs a program, and all that it starts, as if Linux were 5.4 or older. Needs root.
//
// - System calls from Linux 5.1 on fail with ENOSYS: openat2, clone3, close_range, faccessat2, mount_setattr, those of
//   pidfds and Landlock, and the rest.
// - A mount with the option `userxattr` or `volatile` fails with EINVAL.
// - The capabilities from Linux 5.8 on are unknown to prctl.
//
// It is a seccomp filter and no preloaded library, because guards start their processes without an environment. A filter
// cannot read the options of a mount, so a second process answers for it, until the last filtered process has ended.
//
// Limits: files of /proc and /sys, flags of older calls and the kernel's own behaviour stay as they are.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/capability.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define JUMP(test, value, yes, no) BPF_JUMP(BPF_JMP | (test) | BPF_K, value, yes, no)
#define RETURN(action) BPF_STMT(BPF_RET | BPF_K, action)

static struct sock_filter rules[] = {
    LOAD(nr),
    JUMP(BPF_JGE, SYS_pidfd_send_signal, 0, 1),
    RETURN(SECCOMP_RET_ERRNO | ENOSYS),
    JUMP(BPF_JEQ, SYS_mount, 0, 1),
    RETURN(SECCOMP_RET_USER_NOTIF),
    JUMP(BPF_JEQ, SYS_prctl, 0, 6),
    LOAD(args[0]),
    JUMP(BPF_JEQ, PR_CAPBSET_READ, 1, 0),
    JUMP(BPF_JEQ, PR_CAPBSET_DROP, 0, 3),
    LOAD(args[1]),
    JUMP(BPF_JGT, CAP_AUDIT_READ, 0, 1),
    RETURN(SECCOMP_RET_ERRNO | EINVAL),
    RETURN(SECCOMP_RET_ALLOW),
};

static int has_new_option(const struct seccomp_notif *call) {
    char path[64], options[4097] = {0};
    if (!call->data.args[4]) return 0;
    snprintf(path, sizeof path, "/proc/%u/mem", call->pid);
    int memory = open(path, O_RDONLY);
    ssize_t bytes = pread(memory, options, sizeof options - 1, (off_t)call->data.args[4]);
    close(memory);
    // Options that cannot be read must not pass: a test without its fault would be worse than none.
    return bytes <= 0 || strstr(options, "userxattr") || strstr(options, "volatile");
}

static void answer_mounts(int calls) {
    struct pollfd waiting = {calls, POLLIN, 0};
    while (poll(&waiting, 1, -1) > 0 && !(waiting.revents & (POLLHUP | POLLNVAL))) {
        struct seccomp_notif call = {0};
        if (ioctl(calls, SECCOMP_IOCTL_NOTIF_RECV, &call) != 0) continue; // its process was killed
        struct seccomp_notif_resp answer = {.id = call.id};
        if (has_new_option(&call)) answer.error = -EINVAL;
        else answer.flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE;
        ioctl(calls, SECCOMP_IOCTL_NOTIF_SEND, &answer);
    }
}

int main(int count, char **words) {
    int told[2], calls;
    if (count < 2) errx(2, "usage: old_kernel PROGRAM ARGUMENT...");
    if (pipe2(told, O_CLOEXEC) != 0) err(1, "pipe");
    // The two share their descriptors until the program starts, and only this one gets the filter.
    long child = syscall(SYS_clone, CLONE_FILES | SIGCHLD, 0, 0, 0, 0);
    if (child < 0) err(1, "clone");
    if (child == 0) {
        if (read(told[0], &calls, sizeof calls) == sizeof calls && calls >= 0) answer_mounts(calls);
        return 0;
    }
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    calls = (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    if (write(told[1], &calls, sizeof calls) != sizeof calls || calls < 0) err(1, "seccomp");
    execvp(words[1], words + 1);
    err(1, "%s", words[1]);
}
