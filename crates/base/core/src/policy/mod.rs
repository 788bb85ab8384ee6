//! Policies: statements that allow or deny actions.
//!
//! A call is allowed if no statement denies it, and a role or a statement allows it. Policies are
//! stored in the record of the caller, key or secret that they are attached to, so a policy change
//! is a new revision of that record.

mod change;
mod condition;
mod decide;
mod labels;
mod location;
mod possible;
mod sender;
mod vault;
mod vault_review;

pub use self::change::{PolicyChange, PolicyRefusal};
pub use self::decide::{Decision, Holder, Matched, Request, Subject};
pub use self::labels::labels_decide_access;
pub use self::labels::{index_all_labels, index_labels};
pub use self::location::{PolicyLocation, Target, Usage};
pub use self::sender::Sender;
pub use self::vault::{VaultRequest, VaultRoute};
pub use self::vault_review::{TooManyWildcards, overlap, touches};
pub use crate::access::Class;
pub use crate::pattern::{Glob, ResourceKind, ResourcePattern};
pub use crate::record::policy::{Arn, Condition, Effect, Policy, Statement, Test, Values};
pub use crate::record::vault_acl::{Capability, VaultAcl, deciding_rule, grants};
pub use crate::record::{Attachments, CallerPolicy};
