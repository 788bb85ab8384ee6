//! The audit records of calls on the admin socket, which do not pass the API's gate.

use std::fmt::Display;
use std::time::Instant;

use tonic::{Code, Status};
use twinkeep_audit::call::{
    Call, Decision, Principal, PrincipalKind, Resource, Resources, Surface,
};
use twinkeep_audit::{Permit, Text, Wait};
use twinkeep_core::id::{InstanceId, RequestId};

use super::assembly::Assembly;

/// A call whose audit record is not written yet.
pub(super) struct LocalCall<'a> {
    assembly: &'a Assembly,
    operation: &'static str,
    /// The local user.
    uid: Option<u32>,
    id: RequestId,
    began: Instant,
    permit: Permit,
}

impl<'a> LocalCall<'a> {
    /// Reserves room for the record. Fails unless the node is an unsealed data node.
    pub(super) fn begin(
        assembly: &'a Assembly,
        operation: &'static str,
        uid: Option<u32>,
    ) -> Result<Self, Status> {
        let audit = assembly.audit.get().filter(|_| !assembly.unsealer.is_sealed());
        let audit = audit.ok_or_else(|| {
            Status::unavailable(
                "this node is sealed or still starting; unseal it with `twinkeep unseal \
                 --socket`, then retry",
            )
        })?;
        let permit = audit.permit().map_err(unaudited)?;
        let id = RequestId::from_bytes(super::random().map_err(internal)?);
        Ok(Self { assembly, operation, uid, id, began: Instant::now(), permit })
    }

    /// Returns `result` once the record is on disk. Each detail is a kind and a name.
    pub(super) async fn finish<T>(
        self,
        decision: Decision,
        details: Vec<(&'static str, String)>,
        result: Result<T, Status>,
    ) -> Result<T, Status> {
        let named = |(kind, name)| Resource::Named { kind: Text::new(kind), name: Text::new(name) };
        let outcome =
            twinkeep_pipeline::code_name(result.as_ref().err().map_or(Code::Ok, Status::code));
        let record = Call {
            time_unix_ns: self.assembly.clock.unix_ms().saturating_mul(1_000_000),
            request: self.id,
            client_trace: None,
            instance: InstanceId::CLUSTER,
            principal: Principal {
                kind: PrincipalKind::Local,
                name: Text::new(self.uid.map(|uid| format!("uid-{uid}")).unwrap_or_default()),
                credential: None,
            },
            source: None,
            surface: Surface::Local,
            operation: Text::new(self.operation),
            resources: Resources::new(details.into_iter().map(named)),
            algorithm: None,
            context: None,
            input_bytes: 0,
            output_bytes: 0,
            decision,
            outcome: Text::new(outcome),
            backend: None,
            latency_us: u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX),
            retries: 0,
            state_age_ms: None,
            count: None,
        };
        let appended = self.permit.append(&record).map_err(unaudited)?;
        appended.wait(Wait::Durable).await.map_err(unaudited)?;
        result
    }
}

fn unaudited(error: impl Display) -> Status {
    Status::unavailable(format!("the audit log accepts no record ({error}); use another node"))
}

pub(super) fn internal(error: impl Display) -> Status {
    Status::internal(error.to_string())
}
