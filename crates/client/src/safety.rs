//! Which calls may be retried and hedged.

/// How safe it is to send a call more than once. This determines retries and hedging.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Safety {
    /// A cryptographic operation. Any node's response is valid, so it may run on several at once.
    Crypto,
    /// A batch of cryptographic operations. Like [`Self::Crypto`], but slower, so it is hedged
    /// later.
    Batch,
    /// A read, which any node serves from its own state.
    Read,
    /// A write that takes effect once however often it is sent, by its nature or through an
    /// idempotency token.
    Repeatable,
    /// Like [`Self::Repeatable`], but hedged late, because a second copy has a cost: it generates
    /// another RSA key, for example, or opens another approval request.
    Laborious,
    /// A write that must not be repeated. It is retried only if it certainly had no effect.
    Once,
}

impl Safety {
    /// Whether the call may be retried after an attempt that was sent and has an unknown outcome.
    pub(crate) const fn repeats(self) -> bool {
        !matches!(self, Self::Once)
    }

    /// Whether the call is treated as a write, and so goes to the leader first.
    pub(crate) const fn writes(self) -> bool {
        matches!(self, Self::Repeatable | Self::Laborious | Self::Once)
    }

    /// Whether the call is a cryptographic operation.
    pub(crate) const fn crypto(self) -> bool {
        matches!(self, Self::Crypto | Self::Batch)
    }
}
