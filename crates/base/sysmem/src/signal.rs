//! Signal handling under which a signal that was ignored at start stays ignored.
//!
//! `nohup` ignores SIGHUP, a script ignores SIGINT in its background jobs, and systemd ignores
//! SIGPIPE. Installing a handler would undo that, for the process and for its children.
#![expect(unsafe_code, reason = "std cannot read or pass on a signal's disposition")]

use std::future::poll_fn;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Signals that no longer terminate the process, and that it can wait for.
#[derive(Debug)]
pub struct Signals(Vec<(SignalKind, Signal)>);

impl Signals {
    /// Handles each of these signals unless it is ignored. Needs a Tokio runtime.
    #[must_use]
    pub fn unless_ignored(kinds: &[SignalKind]) -> Self {
        let wanted = kinds.iter().copied().filter(|kind| !is_ignored(kind.as_raw_value()));
        wanted.fold(Self(Vec::new()), Self::and)
    }

    /// Also handles this signal, even if it is ignored. For a signal that requests a reload.
    #[must_use]
    pub fn and(mut self, kind: SignalKind) -> Self {
        // Without a handler, the signal keeps its present action.
        self.0.extend(signal(kind).ok().map(|stream| (kind, stream)));
        self
    }

    /// Waits for the next signal. Cancellation loses none.
    pub async fn next(&mut self) -> SignalKind {
        poll_fn(|context| {
            for (kind, stream) in &mut self.0 {
                if stream.poll_recv(context).is_ready() {
                    return Poll::Ready(*kind);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// Makes a command ignore SIGPIPE if this process was started that way. Other signals are
/// inherited anyway, but std resets this one.
pub fn inherit_ignored_sigpipe(command: &mut Command) {
    if STARTED_WITH_SIGPIPE_IGNORED.load(Ordering::Relaxed) {
        // SAFETY: `ignore` calls only signal(2), which is async-signal-safe.
        unsafe {
            command.pre_exec(|| {
                ignore(libc::SIGPIPE);
                Ok(())
            });
        }
    }
}

static STARTED_WITH_SIGPIPE_IGNORED: AtomicBool = AtomicBool::new(false);

// Rust's runtime ignores SIGPIPE before `main`, so the disposition must be read even earlier.
// SAFETY: the section holds pointers to C functions, and this one needs no runtime.
#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = record_sigpipe;

extern "C" fn record_sigpipe() {
    STARTED_WITH_SIGPIPE_IGNORED.store(is_ignored(libc::SIGPIPE), Ordering::Relaxed);
}

fn is_ignored(number: libc::c_int) -> bool {
    // SAFETY: all zeros are a valid `sigaction`. With a null new action, the call only writes the
    // current one to `action`, which outlives the call.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(number, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

fn ignore(number: libc::c_int) {
    // SAFETY: no handler is installed, so no code runs in a signal's context.
    unsafe { libc::signal(number, libc::SIG_IGN) };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raise(kind: SignalKind) {
        // SAFETY: it takes a number, and the test ignores or handles that signal.
        assert_eq!(unsafe { libc::raise(kind.as_raw_value()) }, 0);
    }

    #[tokio::test]
    async fn ignored_signal_is_handled_only_on_request() {
        let (ignored, handled) = (SignalKind::user_defined1(), SignalKind::user_defined2());
        ignore(ignored.as_raw_value());
        let mut signals = Signals::unless_ignored(&[ignored, handled]);
        assert!(is_ignored(ignored.as_raw_value()));
        raise(ignored);
        raise(handled);
        assert_eq!(signals.next().await, handled);

        let mut signals = signals.and(ignored);
        raise(ignored);
        assert_eq!(signals.next().await, ignored);
    }
}
