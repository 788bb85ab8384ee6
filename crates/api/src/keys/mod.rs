//! Keys: `twinkeep.v1.KeyService`.

mod change;
mod create;
mod list;
mod rotate;

use std::sync::Arc;

use twinkeep_core::record::{KeyRecord, KeyVersionRecord};
use twinkeep_proto::v1;
use twinkeep_proto::v1::key_service_server::KeyService;

pub(crate) use self::create::{Wanted, drawn, seal_generated};
use crate::authorize::{Entered, Gate, Handle};
use crate::change::Changes;
use crate::convert;
use crate::crypto::versions;
use crate::error::CallError;
use crate::field;
use crate::grpc::forward;
use crate::operation::{self as op, Operation};
use crate::ports::Ports;
use crate::records::Kept;

/// `twinkeep.v1.KeyService`.
pub(crate) struct Keys {
    gate: Arc<Gate>,
    changes: Changes,
    ports: Ports,
}

impl Keys {
    pub(crate) fn new(gate: Arc<Gate>, ports: &Ports) -> Self {
        Self { gate, changes: Changes::new(ports), ports: ports.clone() }
    }
}

impl Handle<op::DescribeKey> for Keys {
    async fn handle(
        &self,
        call: &Entered<op::DescribeKey>,
        request: &v1::DescribeKeyRequest,
    ) -> Result<v1::DescribeKeyResponse, CallError> {
        let authorized = call.on_key(field::key("key_id", &request.key_id)?)?;
        let key = authorized.resource();
        let versions = versions(call, key.id)?;
        Ok(v1::DescribeKeyResponse {
            key: Some(shown(call, key)?),
            versions: versions.iter().map(convert::key_version).collect(),
            state_index: 0,
        })
    }
}

/// Returns a key that this node has applied, as callers see it.
fn shown<O: Operation>(call: &Entered<O>, key: &KeyRecord) -> Result<v1::Key, CallError> {
    Ok(convert::key(key, &*primary(call, key)?))
}

fn primary<O: Operation>(
    call: &Entered<O>,
    key: &KeyRecord,
) -> Result<Kept<KeyVersionRecord>, CallError> {
    let record = call.records().version(key.id, key.primary)?;
    record.ok_or_else(|| CallError::Missing(format!("{} version {}", key.id, key.primary)))
}

twinkeep_proto::key_service_rpcs!(forward { KeyService for Keys });
