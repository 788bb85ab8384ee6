//! Hardware instances: `twinkeep.v1.HsmService`, and what their keys need that others do not.
//!
//! | file          | holds                                                           |
//! |---------------|-----------------------------------------------------------------|
//! | `connect.rs`  | ConnectHsm, DisconnectHsm                                       |
//! | `access.rs`   | the fields of ConnectHsm, checked                               |
//! | `describe.rs` | DescribeHsm                                                     |
//! | `maker.rs`    | [`Maker`]: how an object comes into an HSM, and goes again      |
//! | `import.rs`   | BeginImport, ImportKey                                          |
//! | `orphans.rs`  | ListHsmOrphans, DestroyHsmOrphan, the leader's sweep            |
//! | `wear.rs`     | [`Tally`]: counting encryptions, and rotating in time           |
//! | `seal.rs`     | SetHsmSeal                                                      |

mod access;
mod connect;
mod describe;
mod import;
mod maker;
mod orphans;
mod seal;
mod wear;

use std::sync::Arc;
use std::time::Instant;

use twinkeep_core::command::Proposal;
use twinkeep_core::hsm::Change;
use twinkeep_core::id::NodeId;
use twinkeep_core::outcome::{Applied, Outcome};
use twinkeep_core::record::InstanceRecord;
use twinkeep_proto::v1::hsm_service_server::HsmService;

pub(crate) use self::describe::describe_all;
pub(crate) use self::maker::{Maker, Pending};
pub(crate) use self::wear::{Tally, may_exist_elsewhere, next_version};
use crate::authorize::{Authorized, Entered, Gate};
use crate::change::Changes;
use crate::error::CallError;
use crate::grpc::forward;
use crate::instances::named_or_only;
use crate::keys::Keys;
use crate::limits::DEADLINE_DEFAULT;
use crate::operation::Operation;
use crate::ports::{Ports, check_hardware};
use crate::records::Kept;

/// `twinkeep.v1.HsmService`.
pub(crate) struct Hardware {
    gate: Arc<Gate>,
    changes: Changes,
    keys: Keys,
    ports: Ports,
}

impl Hardware {
    pub(crate) fn new(gate: Arc<Gate>, ports: &Ports) -> Self {
        let keys = Keys::new(Arc::clone(&gate), ports);
        Self { gate, changes: Changes::new(ports), keys, ports: ports.clone() }
    }
}

/// Does what nobody asks for, until the node stops.
pub(crate) async fn upkeep(ports: Ports, tally: Arc<Tally>, me: NodeId) {
    let all = futures::future::join3(
        tally.report_for_ever(&ports),
        tally.rotate_for_ever(&ports),
        orphans::sweep_for_ever(&ports, me),
    );
    ports.stop.run_until_cancelled(all).await;
}

/// Authorises a call on the hardware instance that it names.
fn on_hardware<'a, O: Operation>(
    call: &'a Entered<O>,
    instance_id: &str,
) -> Result<Authorized<'a, O, Kept<InstanceRecord>>, CallError> {
    let instance = call.on_instance(named_or_only(call, instance_id)?)?;
    check_hardware(instance.resource())?;
    Ok(instance)
}

/// Makes a change in the cluster's own name, and waits until this node shows it.
async fn propose(ports: &Ports, change: Change) -> Result<Applied, CallError> {
    let deadline = Instant::now() + DEADLINE_DEFAULT;
    let proposal = Proposal { actor: None, token: None, command: change.into() };
    let committed = ports.control.propose(proposal, deadline).await?;
    ports.control.wait_applied(committed.reached.index, deadline).await?;
    match committed.outcome {
        Outcome::Applied(applied) => Ok(applied),
        Outcome::Refused(refusal) => Err(refusal.into()),
    }
}

twinkeep_proto::hsm_service_rpcs!(forward { HsmService for Hardware });
