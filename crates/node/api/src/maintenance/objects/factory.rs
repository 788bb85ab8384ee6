//! Creates and destroys objects in an HSM.
//!
//! ```text
//! Reserve ─► audit ─► HSM makes it ─┬─► AddKey or AddVersion
//!                                   └─► Abandon ─► audit ─► HSM destroys it
//! ```
//!
//! The Raft log orders the two outcomes, and the first to be applied consumes the reservation, so
//! no object that a key has or will have is destroyed. Each attempt generates its own id, so two
//! nodes never create the same object. HSM work continues if its caller disconnects, as a hedging
//! client does, and then cleans up. Orphans therefore come only from crashed nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::timeout_at;
use twinkeep_core::hsm::{HsmChange, HsmRefusal};
use twinkeep_core::id::InstanceId;
use twinkeep_core::outcome::Applied;
use twinkeep_core::record::{InstanceRecord, Reservation};
use twinkeep_crypto::hsm::{Hsm, Object};
use twinkeep_crypto::{Call, Error as BackendError, Failure, Generated, KeyTemplate};
use twinkeep_pipeline::change::{Changes, unexpected_outcome};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::Ports;
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{Actor, Attempt, Authorized};

use super::propose;

/// How long an HSM is waited for where no caller does, and how long a key's reservation lasts.
pub const WORK_MAX: Duration = Duration::from_secs(180);

/// Creates and destroys objects in the HSM of one instance, on behalf of an actor.
#[derive(Clone)]
pub struct ObjectFactory {
    ports: Ports,
    pub(crate) hsm: Arc<dyn Hsm>,
    instance: InstanceId,
    actor: Actor,
    deadline: Instant,
}

/// A reserved object. Unless it is kept, dropping this abandons and destroys it.
pub struct Pending {
    pub(crate) reserved: Reservation,
    factory: Option<ObjectFactory>,
}

impl ObjectFactory {
    /// Acts for a caller, after checking on fresh state that the caller is still authorized.
    pub(crate) async fn for_caller(
        ports: &Ports,
        instance: &Authorized<'_, Cached<InstanceRecord>>,
    ) -> Result<Self, CallError> {
        let call = instance.call();
        Changes::new(ports).still_allowed(call).await?;
        Self::new(ports, instance.resource(), call.audit_record().actor(), call.deadline()).await
    }

    /// Fails before anything is logged where this node's HSM does not serve.
    pub async fn new(
        ports: &Ports,
        instance: &InstanceRecord,
        actor: Actor,
        deadline: Instant,
    ) -> Result<Self, CallError> {
        let hsm = ports.backends.hsm(instance)?;
        hsm.probe(Call::until(deadline)).await?;
        Ok(Self { ports: ports.clone(), hsm, instance: instance.id, actor, deadline })
    }

    pub(crate) async fn generate(
        self,
        template: KeyTemplate,
    ) -> Result<(Generated, Pending), CallError> {
        let hsm = Arc::clone(&self.hsm);
        let work = async move { hsm.generate(Call::within(WORK_MAX), &template).await };
        self.create(Attempt::Generate, (&template).into(), WORK_MAX, work).await
    }

    /// Reserves an object for `lifetime`, and then runs `work` to create it.
    pub(crate) async fn create<T: Send + 'static>(
        self,
        attempt: fn(Object) -> Attempt,
        object: Object,
        lifetime: Duration,
        work: impl Future<Output = Result<T, BackendError>> + Send + 'static,
    ) -> Result<(T, Pending), CallError> {
        let deadline = self.deadline.into();
        let making = tokio::spawn(async move {
            let pending = self.pending(self.reserve(object, lifetime).await?);
            self.actor.announce(&self.ports, self.instance, attempt(object)).await?;
            Ok((work.await?, pending))
        });
        let made =
            timeout_at(deadline, making).await.map_err(|_| BackendError::DeadlineExceeded)?;
        made.map_err(|_| BackendError::from(Failure::WorkerLost))?
    }

    /// Claims a reserved object for one last use. Of concurrent callers on any nodes, exactly one
    /// succeeds.
    pub(crate) async fn claim(&self, reserved: Reservation) -> Result<Pending, CallError> {
        let Reservation { key, version, .. } = reserved;
        match propose(&self.ports, HsmChange::Abandon { key, version }).await? {
            Applied::Reserved(_) => Ok(self.pending(reserved)),
            _ => Err(HsmRefusal::NotReserved(version).into()),
        }
    }

    fn pending(&self, reserved: Reservation) -> Pending {
        Pending { reserved, factory: Some(self.clone()) }
    }

    /// Destroys an object, once the Raft log guarantees that no key has it or ever will.
    pub(crate) async fn discard(&self, object: Object) -> Result<(), CallError> {
        propose(&self.ports, HsmChange::Abandon { key: object.key, version: object.id }).await?;
        self.destroy(object).await
    }

    /// Destroys an object that nothing may use any more.
    pub async fn destroy(&self, object: Object) -> Result<(), CallError> {
        self.actor.announce(&self.ports, self.instance, Attempt::Destroy(object)).await?;
        Ok(self.hsm.destroy_object(Call::within(WORK_MAX), object).await?)
    }

    async fn reserve(&self, object: Object, lifetime: Duration) -> Result<Reservation, CallError> {
        let ttl_ms = lifetime.as_millis() as u64;
        let change = HsmChange::Reserve {
            instance: self.instance,
            key: object.key,
            version: object.id,
            ttl_ms,
        };
        match propose(&self.ports, change).await? {
            Applied::Reserved(reserved) => Ok(*reserved),
            other => Err(unexpected_outcome(other)),
        }
    }
}

impl Pending {
    /// Leaves the object in the HSM.
    pub fn keep(mut self) {
        self.factory = None;
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let (Some(factory), Ok(runtime)) =
            (self.factory.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        let object = Object { key: self.reserved.key, id: self.reserved.version };
        runtime.spawn(async move {
            if let Err(error) = factory.discard(object).await {
                tracing::debug!(
                    object = %object.id,
                    %error,
                    "an object stays: a key has it, or the sweep will find it"
                );
            }
        });
    }
}
