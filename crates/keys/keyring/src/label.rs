//! Domain-separation labels for key derivation. Derived values are stored, used for signing or sent
//! to peers, so a label never changes its meaning. No label is a prefix of another.
//!
//! | label | parent | context | output |
//! |---|---|---|---|
//! | `twinkeep-kcv-v1` | seal or root key | share set id 8 | key check value: first 8 bytes |
//! | `twinkeep-root-id-v1` | root key | cluster id 16 | id of the root key: first 16 bytes |
//! | `twinkeep-command-v1` | epoch key | cluster id 16, epoch u32 | Ed25519 seed |
//! | `twinkeep-audit-v1` | epoch key | cluster id 16, epoch u32 | Ed25519 seed, audit manifests |
//! | `twinkeep-join-v1` | epoch key | TLS exporter 32 | proof of possession |
//! | `twinkeep-request-v1` | epoch key | cluster id 16 | HMAC-SHA-256 key for request digests |
//! | `twinkeep-page-v1` | epoch key | cluster id 16 | key of encrypted page tokens |
//! | `twinkeep-instance-v1` | epoch key, from epoch 2 | instance id 16 | instance key |
//! | `twinkeep-transfer-v1` | hybrid secret | cluster 16, node u64, exporter 32 | wraps root key |
//! | `twinkeep-saved-v1` | root key | snapshot header 80 or 88 | data key of a saved snapshot |
//! | `twinkeep-operator-v1` | age identity | none | Ed25519 seed of an operator's approvals |
//! | `twinkeep-ticket-v1` | root key | cluster 16, incarnation u64, node u64 | auto-unseal ticket |
//! | `twinkeep-ticket-proof-v1` | ticket | TLS exporter 32 | proof of the ticket |
//! | `twinkeep-credential-v1` | host credential | as the ticket, then salt 32 | wraps root key |
//! | `twinkeep-staged-v1` | root key | as the ticket, then exporter 32 | proof of being unsealed |

pub(crate) const CHECK_VALUE: &str = "twinkeep-kcv-v1";
pub(crate) const ROOT_ID: &str = "twinkeep-root-id-v1";
pub(crate) const COMMAND: &str = "twinkeep-command-v1";
pub(crate) const AUDIT: &str = "twinkeep-audit-v1";
pub(crate) const JOIN: &str = "twinkeep-join-v1";
pub(crate) const REQUEST: &str = "twinkeep-request-v1";
pub(crate) const PAGE: &str = "twinkeep-page-v1";
pub(crate) const INSTANCE: &str = "twinkeep-instance-v1";
pub(crate) const TRANSFER: &str = "twinkeep-transfer-v1";
pub(crate) const SAVED: &str = "twinkeep-saved-v1";
pub(crate) const OPERATOR: &str = "twinkeep-operator-v1";
pub(crate) const TICKET: &str = "twinkeep-ticket-v1";
pub(crate) const TICKET_PROOF: &str = "twinkeep-ticket-proof-v1";
pub(crate) const CREDENTIAL: &str = "twinkeep-credential-v1";
pub(crate) const STAGED: &str = "twinkeep-staged-v1";
