//! The system calls of seccomp_unotify(2).

#![expect(unsafe_code, reason = "seccomp, prctl and fork have no safe form in std")]

use std::io::{self, ErrorKind};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};

use libc::{c_int, c_long, c_ulong, sock_filter};

/// Receives the syncs of this process and its descendants. It is closed on `exec`.
pub(crate) struct Listener(OwnedFd);

/// A sync that waits to be resumed.
#[derive(Clone, Copy)]
pub(crate) struct Call(u64);

impl Listener {
    /// Makes every later `fsync` and `fdatasync` wait for [`Listener::resume`].
    pub(crate) fn intercept_syncs() -> io::Result<Self> {
        let step = |code: u32, k: u32, jt: u8| sock_filter { code: code as u16, jt, jf: 0, k };
        let jump_if_equal = libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K;
        let mut filter = [
            // The system call's number is at offset 0.
            step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
            step(jump_if_equal, libc::SYS_fsync as u32, 2),
            step(jump_if_equal, libc::SYS_fdatasync as u32, 1),
            step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
            step(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
        ];
        let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
        prctl(libc::PR_SET_NO_NEW_PRIVS, 1)?;
        let mode = c_ulong::from(libc::SECCOMP_SET_MODE_FILTER);
        // Without SPEC_ALLOW, older kernels also enable CPU mitigations that slow the program down.
        let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        // SAFETY: `program` and the filter that it points to outlive the call.
        let fd =
            check(unsafe { libc::syscall(libc::SYS_seccomp, mode, flags, &raw const program) })?;
        // SAFETY: the call returned a new descriptor, which nothing else owns.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(fd as c_int) }))
    }

    /// Waits for the next sync.
    pub(crate) fn receive(&self) -> io::Result<Call> {
        loop {
            // SAFETY: the struct has only integers, and the kernel requires them to be zero.
            let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
            let request = libc::SECCOMP_IOCTL_NOTIF_RECV;
            // SAFETY: this request writes one `seccomp_notif`.
            match check(unsafe { libc::ioctl(self.0.as_raw_fd(), request, &raw mut call) }) {
                Ok(_) => return Ok(Call(call.id)),
                // A signal interrupted this process or the caller.
                Err(error)
                    if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Lets the kernel execute a sync.
    pub(crate) fn resume(&self, Call(id): Call) {
        let flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32;
        let mut response = libc::seccomp_notif_resp { id, val: 0, error: 0, flags };
        let request = libc::SECCOMP_IOCTL_NOTIF_SEND;
        // SAFETY: this request reads one `seccomp_notif_resp`.
        let sent = check(unsafe { libc::ioctl(self.0.as_raw_fd(), request, &raw mut response) });
        // ENOENT means that the caller was interrupted or killed meanwhile.
        if let Some(error) = sent.err().filter(|error| error.kind() != ErrorKind::NotFound) {
            // Exiting makes the sync fail, which is easier to diagnose than an unintended hang.
            eprintln!("twinkeep-sync-delay: cannot resume a sync, which needs Linux 5.5: {error}");
            std::process::exit(1);
        }
    }
}

/// Forks a child that is killed when this process exits. Returns `true` in the child.
///
/// Call it before any thread is started.
pub(crate) fn fork_supervisor() -> io::Result<bool> {
    let parent = std::process::id();
    // SAFETY: this program has one thread so far, so the child inherits no held lock.
    if check(unsafe { libc::fork() })? != 0 {
        return Ok(false);
    }
    prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL as c_ulong)?;
    if std::os::unix::process::parent_id() != parent {
        std::process::exit(0);
    }
    Ok(true)
}

fn prctl(option: c_int, value: c_ulong) -> io::Result<()> {
    const UNUSED: c_ulong = 0;
    // SAFETY: both options that this module sets take an integer and no pointer.
    check(unsafe { libc::prctl(option, value, UNUSED, UNUSED, UNUSED) }).map(drop)
}

fn check(result: impl Into<c_long>) -> io::Result<c_long> {
    match result.into() {
        -1 => Err(io::Error::last_os_error()),
        value => Ok(value),
    }
}
