//! The scheduler's time slice for a thread.
//!
//! A thread that serves callers wakes often and runs for a fraction of a millisecond. A thread that
//! signs with RSA never sleeps, and by default the kernel lets it finish a slice of milliseconds
//! first. A thread with a short slice may preempt one with a long slice; its CPU share still
//! follows its niceness. A thread that yields gives up the rest of its slice, and so loses less
//! when slices are short.
//!
//! The kernel schedules by lag (EEVDF, `check_preempt_wakeup_fair` in Linux's
//! `kernel/sched/fair.c`). A thread that ran while others waited has exceeded its share, and gives
//! way to any other thread, even a low-priority worker. That worker then runs until it sleeps or
//! until the next tick, up to 4 ms. A waking thread preempts another only if its own slice is
//! shorter and it has not exceeded its share. Threads that finish quickly therefore get the
//! shortest slice ([`SHORTEST`]) and run at once, and threads that serve callers ([`CALLS`]) exceed
//! their share only a little.
#![expect(unsafe_code, reason = "sched_getattr and sched_setattr have no safe form in std")]

use std::io;
use std::mem::size_of;
use std::time::Duration;

use libc::sched_attr;

/// For threads that work for a moment and that others wait for: heartbeats, logs. The kernel has
/// none shorter.
pub const SHORTEST: Duration = Duration::from_micros(100);
/// For threads that answer callers.
pub const CALLS: Duration = Duration::from_micros(200);
/// For workers with long operations, which yield between two of them.
pub const OPERATIONS: Duration = Duration::from_micros(250);

// Only a shorter slice preempts.
const _: () = assert!(
    SHORTEST.as_nanos() < CALLS.as_nanos() && CALLS.as_nanos() < OPERATIONS.as_nanos(),
    "time slices are out of order"
);

/// Asks the kernel for a short time slice for this thread, from 0.1 to 100 ms. Threads that it
/// starts from then on have it too.
///
/// Linux has per-thread time slices since version 6.12 (`sched_runtime` of a thread without
/// real-time policy); an older kernel takes the call and changes nothing.
///
/// # Errors
/// What the kernel says, as under a sandbox that forbids the call.
pub fn shorten(slice: Duration) -> io::Result<()> {
    let mut attributes = get()?;
    attributes.sched_runtime = u64::try_from(slice.as_nanos()).unwrap_or(u64::MAX);
    set(&attributes)
}

/// Restores the kernel's default time slice for the calling thread.
///
/// # Errors
/// As [`shorten`].
pub fn reset() -> io::Result<()> {
    shorten(Duration::ZERO)
}

const SIZE: u32 = size_of::<sched_attr>() as u32;

fn get() -> io::Result<sched_attr> {
    // SAFETY: all fields are integers, for which zero is a value.
    let mut attributes: sched_attr = unsafe { std::mem::zeroed() };
    let this_thread = 0;
    // SAFETY: the kernel writes at most `SIZE` bytes to the struct, which lives until the call
    // returns.
    let answer = unsafe {
        libc::syscall(libc::SYS_sched_getattr, this_thread, &raw mut attributes, SIZE, 0)
    };
    if answer == 0 { Ok(attributes) } else { Err(io::Error::last_os_error()) }
}

fn set(attributes: &sched_attr) -> io::Result<()> {
    let this_thread = 0;
    // SAFETY: the kernel reads the struct, whose own `size` says how long it is.
    let answer =
        unsafe { libc::syscall(libc::SYS_sched_setattr, this_thread, &raw const *attributes, 0) };
    if answer == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_slice_is_shortened_also_for_children_and_niceness_stays() {
        // A thread of its own: what is set here stays with it.
        let changed = std::thread::spawn(|| {
            let before = get().unwrap();
            shorten(CALLS).unwrap();
            let child = std::thread::spawn(|| get().unwrap());
            [before, get().unwrap(), child.join().unwrap()]
        });
        let [before, after, child] = changed.join().unwrap();
        for after in [after, child] {
            assert_eq!(
                (after.sched_policy, after.sched_nice),
                (before.sched_policy, before.sched_nice)
            );
            // A kernel without per-thread slices reports zero.
            assert!([0, 200_000].contains(&after.sched_runtime), "{}", after.sched_runtime);
        }
    }
}
