//! The seccomp allowlist: only the system calls that Runi needs to read, compute and write.

use libc as c;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, apply_filter,
};
use std::collections::BTreeMap;
use std::io;

#[rustfmt::skip] // One call in each line would hide the groups.
const ALLOWED: &[c::c_long] = &[
    // files
    c::SYS_read, c::SYS_write, c::SYS_readv, c::SYS_writev, c::SYS_pread64, c::SYS_pwrite64,
    c::SYS_preadv, c::SYS_pwritev, c::SYS_preadv2, c::SYS_pwritev2, c::SYS_close,
    c::SYS_close_range, c::SYS_lseek, c::SYS_openat, c::SYS_fstat, c::SYS_newfstatat, c::SYS_statx,
    c::SYS_statfs, c::SYS_fstatfs, c::SYS_getdents64, c::SYS_mkdirat, c::SYS_unlinkat,
    c::SYS_renameat, c::SYS_renameat2, c::SYS_linkat, c::SYS_fchmod, c::SYS_fchmodat, c::SYS_fsync,
    c::SYS_fdatasync, c::SYS_sync_file_range, c::SYS_ftruncate, c::SYS_fallocate, c::SYS_fcntl,
    c::SYS_flock, c::SYS_ioctl, c::SYS_copy_file_range, c::SYS_sendfile, c::SYS_fadvise64,
    c::SYS_readahead, c::SYS_readlinkat, c::SYS_faccessat, c::SYS_faccessat2, c::SYS_utimensat,
    c::SYS_umask, c::SYS_getcwd, c::SYS_chdir, c::SYS_fchdir, c::SYS_dup, c::SYS_dup3,
    // memory
    c::SYS_mmap, c::SYS_munmap, c::SYS_mprotect, c::SYS_mremap, c::SYS_madvise, c::SYS_brk,
    c::SYS_msync, c::SYS_mincore, c::SYS_mlock, c::SYS_munlock, c::SYS_membarrier,
    // threads and signals
    c::SYS_futex, c::SYS_exit, c::SYS_exit_group, c::SYS_sched_yield, c::SYS_sched_getaffinity,
    c::SYS_sched_setaffinity, c::SYS_set_robust_list, c::SYS_get_robust_list,
    c::SYS_set_tid_address, c::SYS_rseq, c::SYS_rt_sigaction, c::SYS_rt_sigprocmask,
    c::SYS_rt_sigreturn, c::SYS_rt_sigtimedwait, c::SYS_rt_sigsuspend, c::SYS_sigaltstack,
    c::SYS_tgkill, c::SYS_kill, c::SYS_restart_syscall, c::SYS_gettid, c::SYS_getpid,
    c::SYS_getppid, c::SYS_getuid, c::SYS_geteuid, c::SYS_getgid, c::SYS_getegid, c::SYS_getrusage,
    c::SYS_prlimit64, c::SYS_getcpu, c::SYS_prctl,
    // time and waiting
    c::SYS_clock_gettime, c::SYS_clock_getres, c::SYS_clock_nanosleep, c::SYS_nanosleep,
    c::SYS_gettimeofday, c::SYS_epoll_create1, c::SYS_epoll_ctl, c::SYS_epoll_pwait,
    c::SYS_epoll_pwait2, c::SYS_eventfd2, c::SYS_pipe2, c::SYS_ppoll, c::SYS_pselect6,
    // networking, if the slice has a network, and in-process socket pairs
    c::SYS_socket, c::SYS_socketpair, c::SYS_connect, c::SYS_accept4, c::SYS_bind,
    c::SYS_getsockname, c::SYS_getpeername, c::SYS_setsockopt, c::SYS_getsockopt, c::SYS_sendto,
    c::SYS_recvfrom, c::SYS_sendmsg, c::SYS_recvmsg, c::SYS_sendmmsg, c::SYS_recvmmsg,
    c::SYS_shutdown,
    // the system
    c::SYS_uname, c::SYS_sysinfo, c::SYS_getrandom,
];

/// Legacy variants of the calls above, which newer architectures lack.
#[cfg(target_arch = "x86_64")]
#[rustfmt::skip]
const LEGACY: &[c::c_long] = &[
    c::SYS_open, c::SYS_stat, c::SYS_lstat, c::SYS_mkdir, c::SYS_rmdir, c::SYS_unlink,
    c::SYS_rename, c::SYS_link, c::SYS_readlink, c::SYS_access, c::SYS_chmod, c::SYS_dup2,
    c::SYS_pipe, c::SYS_poll, c::SYS_select, c::SYS_epoll_create, c::SYS_epoll_wait, c::SYS_eventfd,
    c::SYS_time, c::SYS_arch_prctl,
];
#[cfg(not(target_arch = "x86_64"))]
const LEGACY: &[c::c_long] = &[];

/// The `clone` flags that are denied, so that no new namespaces can be created.
const NAMESPACES: c::c_int = c::CLONE_NEWUSER
    | c::CLONE_NEWNS
    | c::CLONE_NEWPID
    | c::CLONE_NEWNET
    | c::CLONE_NEWUTS
    | c::CLONE_NEWIPC
    | c::CLONE_NEWCGROUP;

pub(super) fn install() -> io::Result<()> {
    let mut rules: BTreeMap<i64, Vec<SeccompRule>> = ALLOWED
        .iter()
        .chain(LEGACY)
        .map(|call| (*call, Vec::new()))
        .collect();
    let without_namespaces = SeccompCondition::new(
        0,
        SeccompCmpArgLen::Qword,
        SeccompCmpOp::MaskedEq(NAMESPACES as u64),
        0,
    );
    let without_namespaces = without_namespaces
        .and_then(|condition| SeccompRule::new(vec![condition]))
        .map_err(io::Error::other)?;
    rules.insert(c::SYS_clone, vec![without_namespaces]);

    let architecture = std::env::consts::ARCH
        .try_into()
        .map_err(io::Error::other)?;
    // `ENOSYS` makes libraries fall back, for example to `clone` from `clone3`, whose flags seccomp
    // cannot inspect.
    let missing = SeccompAction::Errno(c::ENOSYS as u32);
    let filter = SeccompFilter::new(rules, missing, SeccompAction::Allow, architecture)
        .map_err(io::Error::other)?;

    let program: BpfProgram = filter.try_into().map_err(io::Error::other)?;
    apply_filter(&program).map_err(io::Error::other)
}
