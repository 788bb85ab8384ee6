//! Negative controls: guarantees that `scripts/chaos-negative` switches off, one at a time, to see that it is noticed.
//!
//! Only builds with `--cfg twinkeep_controls` can do that, by `TWINKEEP_WITHOUT` in their environment, which they read
//! once. In all others [`is_off`] is `false` when they are compiled: this crate does no I/O there, and nothing of the switch is
//! left in them, not even the name of the variable.

/// A guarantee that can be switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// Answers wait until a change is in every zone.
    Gate,
    /// New keys are used only once they are in every zone.
    Marker,
    /// Keys are used by a state that is not too old.
    FreshnessLease,
    /// A zone knows until when it holds every acknowledged change.
    SyncLease,
    /// A voter takes part only when others have said what its disk should show.
    BootHandshake,
    /// A voter that starts takes part only beside one that was there all the time.
    Company,
    /// The witness stands for election when nobody else can.
    Watchdog,
}

#[cfg(twinkeep_controls)]
impl Guarantee {
    const fn name(self) -> &'static str {
        match self {
            Self::Gate => "gate",
            Self::Marker => "marker",
            Self::FreshnessLease => "freshness-lease",
            Self::SyncLease => "sync-lease",
            Self::BootHandshake => "boot-handshake",
            Self::Company => "company",
            Self::Watchdog => "watchdog",
        }
    }
}

/// Tells whether a guarantee is switched off: in this build, never.
#[cfg(not(twinkeep_controls))]
#[inline]
#[must_use]
pub fn is_off(_: Guarantee) -> bool {
    false
}

/// Tells whether a guarantee is switched off, so that a test can show what is lost without it.
#[cfg(twinkeep_controls)]
#[must_use]
pub fn is_off(guarantee: Guarantee) -> bool {
    static WITHOUT: std::sync::LazyLock<Option<String>> =
        std::sync::LazyLock::new(|| std::env::var("TWINKEEP_WITHOUT").ok());
    WITHOUT.as_deref() == Some(guarantee.name())
}
