//! The steps of every call, whichever front end carried it.
//!
//! [`Gate`] runs them in this order: audit permit, authentication, the caller's limit of open
//! calls, the wait for `min_state_index`, the caller's rate limit, the permission in any scope, the
//! handler, the freshness recheck, the audit record. A handler gets an [`AdmittedCall`] and must
//! authorize each resource that it touches. A caller without the permission learns nothing about
//! its request.
//!
//! Before its handler, a list or report moves to other threads (`scan`).
//! `short_path` runs the same steps without waiting, once for a group of calls with the same key.

mod admission;
mod approval;
mod attempt;
mod audit;
mod authenticate;
mod aws_session;
mod batch;
pub mod bearer;
mod call;
mod caller_checks;
pub mod change;
mod context;
mod credentials;
pub mod deadline;
mod delegation;
mod gate;
mod group;
mod handle;
mod holder;
mod key_names;
mod login;
mod memory;
pub mod message;
mod meter;
mod names;
mod offboarded;
pub mod operation;
mod paging;
mod permits;
mod plan;
mod principal;
pub mod propagation;
mod rate_limit;
mod re_encrypt;
pub mod recheck;
mod refusals;
mod request_audit;
mod request_ids;
mod scan;
mod secrets;
mod session;
mod shed;
mod short_path;
pub mod sign_in;
pub(crate) mod trace;
mod traffic;
mod trails;
mod used_aliases;

pub use bearer::Bearer;
pub use context::{EncryptMode, FrontEnd, RequestContext};
pub use principal::{ClientSigned, Peer, Principal, Signed};

pub use approval::{AccessOf, Previewer, Proposed, field_lines};
pub use attempt::{Actor, Attempt};
pub use authenticate::Proof;
pub use aws_session::SessionCheck;
pub use call::{AdmittedCall, Authorized};
pub use gate::Gate;
pub use group::{Follower, Followers};
pub use handle::{Handle, HandleStream, ResponseStream, Responses};
pub use login::INVALID_SECRET_ID;
pub use names::{
    has_access_to, home_instance, is_delegate_everywhere, namespace_candidates, rule_default,
};
pub use permits::CallerPermits;
pub use plan::Plan;
pub use refusals::WINDOW as REFUSAL_WINDOW;
pub use request_audit::{Credentials, RequestAudit, RequestNotes, UNKNOWN_OPERATION};
pub use scan::{ScanAccount, may_scan};
pub use session::{CallOptions, Session, StreamCall};
