//! `twinkeep-sync-delay CONTROL PROGRAM [ARGUMENT]...` runs a program whose `fsync` and `fdatasync`
//! calls can be delayed. The program keeps this process's id.
//!
//! While another process holds an exclusive `flock` on the file `CONTROL`, each sync waits for the
//! number of milliseconds in that file, and appends one byte to `CONTROL.held`. Releasing the lock
//! ends all waits, so a fault cannot outlive the process that injected it.
//!
//! A seccomp filter intercepts the calls, which needs Linux 5.5 but no privileges. A preloaded
//! library would miss Go programs such as etcd, which do not call the C library.

mod seccomp;

use std::ffi::OsStr;
use std::fs::{File, TryLockError};
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::{Duration, Instant};

use seccomp::Listener;

/// How often a delayed sync checks whether the fault has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let [control, program, rest @ ..] = &arguments[..] else {
        eprintln!("usage: twinkeep-sync-delay CONTROL PROGRAM [ARGUMENT]...");
        return ExitCode::from(2);
    };
    eprintln!("twinkeep-sync-delay: {}", run(Path::new(control), program, rest));
    ExitCode::FAILURE
}

/// Becomes the program, and leaves a child process to supervise its syncs. Returns only on failure.
fn run(control: &Path, program: &OsStr, arguments: &[impl AsRef<OsStr>]) -> String {
    let listener = match Listener::intercept_syncs() {
        Ok(listener) => listener,
        Err(error) => return format!("cannot install a seccomp filter with a listener: {error}"),
    };
    match seccomp::fork_supervisor() {
        Ok(true) => format!("cannot receive syncs: {}", supervise(&listener, control)),
        Ok(false) => {
            let error = Command::new(program).args(arguments).exec();
            format!("cannot run {}: {error}", program.display())
        }
        Err(error) => format!("cannot start the supervisor: {error}"),
    }
}

/// Resumes each sync, after a delay if a fault is active. Returns only on failure.
fn supervise(listener: &Listener, control: &Path) -> io::Error {
    thread::scope(|threads| {
        loop {
            let call = match listener.receive() {
                Ok(call) => call,
                Err(error) => return error,
            };
            let Some((file, delay)) = active_fault(control) else {
                listener.resume(call);
                continue;
            };
            if let Err(error) = count_held_sync(control) {
                eprintln!("twinkeep-sync-delay: cannot count a delayed sync: {error}");
            }
            threads.spawn(move || {
                let began = Instant::now();
                while began.elapsed() < delay && is_locked(&file) {
                    thread::sleep(POLL_INTERVAL);
                }
                listener.resume(call);
            });
        }
    })
}

fn active_fault(control: &Path) -> Option<(File, Duration)> {
    let file = File::open(control).ok().filter(is_locked)?;
    let delay_ms = io::read_to_string(&file).ok()?.trim().parse().ok()?;
    Some((file, Duration::from_millis(delay_ms)))
}

fn is_locked(file: &File) -> bool {
    matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
}

fn count_held_sync(control: &Path) -> io::Result<()> {
    let path = control.with_added_extension("held");
    File::options().create(true).append(true).open(path)?.write_all(b".")
}
