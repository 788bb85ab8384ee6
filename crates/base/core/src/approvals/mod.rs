//! Approval rules and pending requests (ADR 98).
//!
//! The proposing node decides whether a call needs approval, and says so in a [`Guard`]. `apply`
//! verifies the signatures, and checks that the node decided by the current rules.

mod change;
mod former_admin;
mod plan;
mod request;
mod rule;
mod statement;
mod used;

pub use self::change::{ApprovalChange, ApprovalRefusal, Guard};
pub use self::former_admin::FormerAdmin;
pub use self::plan::{Plan, Setting, Step};
pub use self::request::{Quorums, Request};
pub use self::rule::{Approver, ChangeClass, Rule, RuleIndex};
pub use self::statement::{GatedCall, Generation, Statement};
pub use self::used::UsedApproval;
pub use crate::id::ApprovalId;
