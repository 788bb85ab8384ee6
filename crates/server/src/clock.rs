//! The system clocks.

use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};
use twinkeep_core::clock::{Clock, UnixMs};

/// Reads the kernel's clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SystemClock;

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "this is the implementation of Clock")]
    fn unix_ms(&self) -> UnixMs {
        // Read through the C library, as TLS does, so that a testbed that fakes the time there
        // fakes it for the whole node. A time before 1970 reads as zero.
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    fn elapsed(&self) -> Duration {
        // Counts suspended time, which CLOCK_MONOTONIC does not.
        Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
    }
}

/// Returns the kernel's boot id: 16 random bytes (`random(4)`) that identify the boot which
/// [`SystemClock::elapsed`] counts from.
///
/// # Errors
/// When `/proc` is missing or does not hold a UUID.
pub(crate) fn boot_id() -> io::Result<[u8; 16]> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    let mut id = [0; 16];
    if digits.len() != 2 * id.len() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("`{text}` is not a UUID")));
    }
    for (byte, pair) in id.iter_mut().zip(digits.as_chunks::<2>().0) {
        let digit = |digit: u8| char::from(digit).to_digit(16).unwrap_or(0) as u8;
        *byte = digit(pair[0]) << 4 | digit(pair[1]);
    }
    Ok(id)
}
