//! RotateKey.

use twinkeep_core::command::Command;
use twinkeep_core::id::{KeyId, KeyVersionId, Revision};
use twinkeep_core::key::KeyState;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{
    ClusterVersion, InstanceKind, KeyRecord, KeyVersionRecord, Origin, Token,
};
use twinkeep_crypto::{Call, KeyTemplate};
use twinkeep_proto::v1;

use super::{Keys, create, drawn, primary, seal_generated, shown};
use crate::authorize::{Entered, Handle};
use crate::change::Done;
use crate::error::CallError;
use crate::handles::template;
use crate::hardware::{Maker, next_version};
use crate::limits::{CHANGE_ATTEMPTS_MAX, KEY_VERSIONS_MAX};
use crate::operation as op;
use crate::{convert, field};

impl Handle<op::RotateKey> for Keys {
    async fn handle(
        &self,
        call: &Entered<op::RotateKey>,
        request: &v1::RotateKeyRequest,
    ) -> Result<v1::RotateKeyResponse, CallError> {
        let id = field::key("key_id", &request.key_id)?;
        let expected = field::revision(request.expected_revision);
        let token = self.changes.token::<op::RotateKey>(request)?;
        call.on_key(id)?;
        self.changes.still_allowed(call).await?;
        // The checks below must not refuse by old state.
        self.changes.control().catch_up(call.deadline()).await?;
        self.changes.cluster_from(ClusterVersion::ROTATION)?;
        let mut attempt = 1;
        let (applied, reached) = loop {
            let done = match self.changes.earlier(call, token.as_ref()).await? {
                Some(earlier) => earlier,
                None => self.rotate(call, id, expected, token.clone()).await?,
            };
            match done {
                Done::Refused(Refusal::RevisionMismatch { .. }, _)
                    if expected.is_none() && attempt < CHANGE_ATTEMPTS_MAX =>
                {
                    attempt += 1;
                    call.draft().retried();
                }
                done => break done.applied()?,
            }
        };
        let key = create::key(applied)?;
        call.draft().tell(|about| about.version(key.id, key.primary));
        let (key, durability) = (Some(shown(call, &key)?), convert::durability(reached));
        Ok(v1::RotateKeyResponse { key, durability, state_index: reached.index })
    }
}

impl Keys {
    /// Generates the next version and proposes it. Returns once this node has applied the outcome.
    async fn rotate(
        &self,
        call: &Entered<op::RotateKey>,
        id: KeyId,
        expected: Option<Revision>,
        token: Option<Token>,
    ) -> Result<Done, CallError> {
        let authorized = call.on_key(id)?;
        let key = authorized.resource();
        if expected.is_some_and(|expected| expected != key.revision) {
            return Err(Refusal::RevisionMismatch { expected, found: Some(key.revision) }.into());
        }
        let next = next_template(key, &*primary(call, key)?)?;
        let instance = call.records().instance(key.instance)?;
        let instance = instance.ok_or_else(|| CallError::Missing(key.instance.to_string()))?;
        let (command, pending) = match instance.kind {
            InstanceKind::Software => {
                let limit = Call::until(call.deadline()).of(call.share());
                let generated = self.ports.backends.software.generate(limit, &next).await?;
                let sealed =
                    Box::new(seal_generated(&self.ports, &instance, &next, generated.material)?);
                (
                    Command::RotateKey {
                        key: id,
                        version: next.version_id,
                        sealed,
                        expected: key.revision,
                    },
                    None,
                )
            }
            InstanceKind::Hardware => {
                self.changes.still_allowed(call).await?;
                let maker =
                    Maker::new(&self.ports, &instance, call.draft().asker(), call.deadline())
                        .await?;
                let (change, pending) =
                    next_version(&self.ports, maker, &instance, key, next, call.deadline()).await?;
                (change.into(), Some(pending))
            }
        };
        let done = self.changes.propose(call, token, command).await?;
        let (Done::Applied(_, reached) | Done::Refused(_, reached)) = &done;
        self.changes.caught_up(call, *reached).await?;
        // A request with the same token may have won through another node. This HSM object is then destroyed.
        let recorded = call.records().version(id, next.version)?;
        if let Some(pending) =
            pending.filter(|_| recorded.is_some_and(|version| version.id == next.version_id))
        {
            pending.keep();
        }
        Ok(done)
    }
}

/// Describes the version that follows the primary one, if the key can be rotated now.
fn next_template(key: &KeyRecord, primary: &KeyVersionRecord) -> Result<KeyTemplate, CallError> {
    let refused = |why| CallError::NotRotatable { key: key.id, why };
    if !key.spec.makes_envelopes() {
        return Err(refused("only AES_256 ciphertexts name the version that they need"));
    }
    if primary.origin == Some(Origin::External) {
        return Err(refused("its material was imported"));
    }
    if key.state != KeyState::Enabled {
        return Err(CallError::KeyUnusable { key: key.id, state: key.state });
    }
    let version = key.primary.next().filter(|next| next.get() <= KEY_VERSIONS_MAX);
    let version = version.ok_or_else(|| Refusal::LimitReached {
        what: "versions of a key".to_owned(),
        max: KEY_VERSIONS_MAX.into(),
    })?;
    Ok(KeyTemplate {
        version,
        version_id: KeyVersionId::from_random(drawn()?),
        ..template(key, primary)
    })
}
