//! The short path: runs the steps of a call as plain function calls while none has to wait (ADR
//! 104).
//!
//! The steps are those of the general path in `gate`. At the first one that would wait, the call
//! moves to the heap and continues there.

use super::AdmittedCall;
use super::audit::{PendingRecord, Unsynced};
use super::authenticate::Authenticated;
use super::gate::{Gate, stamp};
use super::group::Followers;
use super::handle::Handle;
use super::message::RequestMessage as _;
use super::operation::{Operation, OperationSpec};
use super::permits::Permit;
use crate::error::CallError;

/// How far a call got on the short path.
pub(super) enum Started<T> {
    /// Its result may be returned. If that is an error, it also replaces the followers' responses.
    Done(Result<T, CallError>),
    /// The same, once the audit records are synced.
    Recorded(Result<T, CallError>, Box<AuditWait>),
    /// It continues on the general path, without followers.
    Unfinished(Box<NextStep>),
}

/// Where the general path takes over.
#[expect(clippy::large_enum_variant, reason = "it is always boxed")]
pub(super) enum NextStep {
    Admit(&'static OperationSpec, PendingRecord),
    Refuse(PendingRecord, CallError),
    /// With the number of the attempt.
    Handle(AdmittedCall, usize),
}

/// A group whose audit records must be synced. Its calls count as open until then.
pub(super) struct AuditWait {
    call: AdmittedCall,
    unsynced: Unsynced,
    _followers: Option<Permit>,
}

impl AuditWait {
    pub(super) async fn synced(self: Box<Self>) -> Result<(), CallError> {
        self.call.audit_record.synced(self.unsynced).await
    }
}

impl<T> From<NextStep> for Started<T> {
    fn from(next: NextStep) -> Self {
        Self::Unfinished(Box::new(next))
    }
}

impl Gate {
    /// Admits and runs a call.
    pub(super) fn start<O: Operation, H: Handle<O>>(
        &self,
        operation: &'static OperationSpec,
        handler: &H,
        record: PendingRecord,
        message: &O::Request,
        followers: &mut Followers<'_, O>,
    ) -> Started<O::Response> {
        record.annotate(|fields| message.annotate(fields));
        if !H::HAS_SHORT_PATH || message.min_state_index() > self.control.applied_index() {
            return NextStep::Admit(operation, record).into();
        }
        let now_ms = self.clock.unix_ms();
        let Ok(sender) =
            Authenticated::without_waiting(&record.peer, &self.caches, self.cluster, now_ms)
        else {
            return NextStep::Admit(operation, record).into();
        };
        let checked = record.take_permit(self.audit()).and_then(|()| {
            let (sender, permit) = self.check_sender(operation, &record, sender)?;
            self.check_permission(operation, &record, sender, permit)
        });
        match checked {
            Ok(checked) => {
                let call = self.admitted(operation, record, checked);
                self.start_handler(handler, call, message, followers)
            }
            Err(error) => {
                self.attribute_failure(&record, &error, true);
                NextStep::Refuse(record, error).into()
            }
        }
    }

    /// Runs an item of a batch that was admitted.
    pub(super) fn start_item<O: Operation, H: Handle<O>>(
        &self,
        handler: &H,
        call: AdmittedCall,
        item: &O::Request,
        followers: &mut Followers<'_, O>,
    ) -> Started<O::Response> {
        let record = &call.audit_record;
        record.annotate(|fields| item.annotate(fields));
        match record.take_permit(self.audit()).and_then(|()| record.shed_if_disk_is_slow()) {
            Ok(()) => self.start_handler(handler, call, item, followers),
            Err(error) => self.record_group(call, Err(error), followers),
        }
    }

    fn start_handler<O: Operation, H: Handle<O>>(
        &self,
        handler: &H,
        call: AdmittedCall,
        message: &O::Request,
        followers: &mut Followers<'_, O>,
    ) -> Started<O::Response> {
        // One recheck covers the group, because it follows the last computation.
        let (result, next_attempt) = match handler.handle_now(&call, message, followers).transpose()
        {
            Some(result) => (call.conclude(1, result), 2),
            None => (None, 1),
        };
        if !matches!(result, Some(Ok(_))) {
            followers.responses.clear();
        }
        match result {
            Some(result) => self.record_group(call, result, followers),
            None => NextStep::Handle(call, next_attempt).into(),
        }
    }

    fn record_group<O: Operation>(
        &self,
        call: AdmittedCall,
        mut result: Result<O::Response, CallError>,
        followers: &mut Followers<'_, O>,
    ) -> Started<O::Response> {
        let queued =
            self.queue_record(&call, &result, &mut followers.records(call.batch.is_some()));
        let others = followers.responses.iter_mut().map(|(_, response)| response);
        stamp(&call, result.iter_mut().chain(others));
        match queued {
            Ok(None) => Started::Done(result),
            Ok(Some(unsynced)) => {
                let wait = AuditWait { call, unsynced, _followers: followers.permit.take() };
                Started::Recorded(result, Box::new(wait))
            }
            Err(error) => Started::Done(Err(error)),
        }
    }

    /// Waits for whatever a call still needs. The waits are boxed, so that a call that is done does
    /// not allocate, copy and wipe room for them.
    pub(super) async fn complete<O: Operation, H: Handle<O>>(
        &self,
        handler: &H,
        message: &O::Request,
        started: Started<O::Response>,
    ) -> Result<O::Response, CallError> {
        match started {
            Started::Done(result) => result,
            Started::Recorded(result, wait) => Box::pin(wait.synced()).await.and(result),
            Started::Unfinished(next) => {
                Box::pin(self.resume::<O, H>(handler, message, next)).await
            }
        }
    }
}
