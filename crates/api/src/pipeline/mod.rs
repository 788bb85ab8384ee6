//! The steps of every call, whichever front end carried it.
//!
//! [`Gate`] runs them in this order: audit permit, authentication, the caller's limit of open
//! calls, the wait for `min_state_index`, the caller's rate limit, the permission in any scope, the
//! handler, the freshness recheck, the audit record. A handler gets an [`AdmittedCall`] and must
//! authorize each resource that it touches. A caller without the permission learns nothing about
//! its request.

mod admission;
mod attempt;
mod audit;
mod authenticate;
mod batch;
pub(crate) mod bearer;
mod call;
pub(crate) mod change;
mod context;
mod deadline;
mod gate;
pub(crate) mod message;
mod meter;
mod names;
pub(crate) mod operation;
mod paging;
mod permits;
mod principal;
pub(crate) mod propagation;
mod rate_limit;
pub(crate) mod recheck;
mod refusals;
mod secrets;
mod session;
mod shed;
pub(crate) mod trace;
mod traffic;

pub use bearer::Bearer;
pub use context::{EncryptMode, FrontEnd, RequestContext};
pub use principal::{ClientSigned, Peer, Principal, Signed};

pub(crate) use attempt::{Actor, Attempt};
pub(crate) use authenticate::Proof;
pub(crate) use call::{AdmittedCall, Authorized};
pub(crate) use gate::{Gate, Handle, HandleStream, ResponseStream, Responses};
pub(crate) use names::{home_instance, unreleased};
pub(crate) use permits::CallerPermits;
pub(crate) use refusals::WINDOW as REFUSAL_WINDOW;
pub(crate) use session::{CallOptions, Session};
