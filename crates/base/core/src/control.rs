//! Negative controls: guarantees that `scripts/chaos-negative` switches off, one at a time, to see
//! that it is noticed.
//!
//! Only builds with `--cfg twinkeep_controls` can do that, by `TWINKEEP_WITHOUT` in their
//! environment, which they read once. In all others [`is_off`] is `false` when they are compiled:
//! this crate does no I/O there, and nothing of the switch is left in them, not even the name of
//! the variable.

/// A guarantee that can be switched off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// Responses wait until a change is in every zone.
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
    PeerConfirmation,
    /// A starting node serves nothing from its disk until a peer confirms that the disk is not an
    /// old copy.
    DiskConfirmation,
    /// The witness stands for election when nobody else can.
    Watchdog,
    /// A vote is on the disk before it counts.
    VoteSync,
    /// An entry is on the disk before it counts.
    EntrySync,
    /// A result is discarded when what it rests on has changed while it was worked on.
    SecondCheck,
    /// A new leader waits for the freshness leases that the previous leader may have granted.
    NewLeadersWait,
    /// A batch counts only with the signature of a data node.
    Signatures,
    /// A batch is valid only in the incarnation in which it was signed.
    Incarnation,
    /// A change with a token is done once, however often it is sent.
    Idempotency,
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
            Self::PeerConfirmation => "company",
            Self::DiskConfirmation => "confirmation",
            Self::Watchdog => "watchdog",
            Self::VoteSync => "vote-sync",
            Self::EntrySync => "entry-sync",
            Self::SecondCheck => "second-check",
            Self::NewLeadersWait => "new-leaders-wait",
            Self::Signatures => "signatures",
            Self::Incarnation => "incarnation",
            Self::Idempotency => "idempotency",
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
