//! EnableKey, DisableKey, UpdateKeyDescription.

use twinkeep_core::id::{KeyId, Revision};
use twinkeep_core::key::KeyEvent;
use twinkeep_core::name::Description;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::{KeyRecord, Token};
use twinkeep_pipeline::change::{Done, Effect, unexpected_outcome};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::Reached;
use twinkeep_pipeline::propagation::Extent;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::{Keys, shown};
use crate::handlers::convert;

impl Handle<op::EnableKey> for Keys {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::EnableKeyRequest,
    ) -> Result<v1::EnableKeyResponse, CallError> {
        let key = call.on_key(field::key("key_id", &request.key_id)?)?.resource().id;
        let expected = field::revision(request.expected_revision);
        let token = self.changes.token(call, request)?;
        let (key, reached) = self.move_key(call, key, expected, token, KeyEvent::Enable).await?;
        let (key, durability) = (Some(key), convert::durability(reached));
        Ok(v1::EnableKeyResponse { key, durability, state_index: reached.index })
    }
}

impl Handle<op::DisableKey> for Keys {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DisableKeyRequest,
    ) -> Result<v1::DisableKeyResponse, CallError> {
        let named = call.on_key(field::key("key_id", &request.key_id)?)?;
        let (id, extent) = (named.resource().id, Extent::key(named.resource()));
        let expected = field::revision(request.expected_revision);
        let token = self.changes.token(call, request)?;
        let (key, reached) = self.move_key(call, id, expected, token, KeyEvent::Disable).await?;
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere(call, reached, extent).await?;
        let (key, durability) = (Some(key), convert::durability(reached));
        let secrets = Some(self.secrets_of(call, id).await?);
        Ok(v1::DisableKeyResponse {
            key,
            secrets,
            effective_everywhere,
            pending_in,
            durability,
            state_index: reached.index,
        })
    }
}

impl Handle<op::UpdateKeyDescription> for Keys {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::UpdateKeyDescriptionRequest,
    ) -> Result<v1::UpdateKeyDescriptionResponse, CallError> {
        let key = field::key("key_id", &request.key_id)?;
        let text = &request.description;
        let description = field::parse_with("description", text, Description::parse)?;
        let key = call.on_key(key)?.resource().id;
        let expected = field::revision(request.expected_revision);
        let token = self.changes.token(call, request)?;
        let describe =
            |expected| Command::DescribeKey { key, description: description.clone(), expected };
        let (key, reached) = self.change(call, key, expected, token, describe).await?.applied()?;
        let key = Some(shown(call, &*record(key)?)?);
        let durability = convert::durability(reached);
        Ok(v1::UpdateKeyDescriptionResponse { key, durability, state_index: reached.index })
    }
}

impl Keys {
    /// Moves a key to a state. A key that is already in that state is a success too. The replicated
    /// state machine decides that, never this node's possibly stale copy.
    async fn move_key(
        &self,
        call: &AdmittedCall,
        key: KeyId,
        expected: Option<Revision>,
        token: Option<Token>,
        event: KeyEvent,
    ) -> Result<(v1::Key, Reached), CallError> {
        let command = |expected| Command::MoveKey { key, event, expected };
        match self.change(call, key, expected, token, command).await? {
            Done::Refused(Refusal::IllegalTransition(refused), reached)
                if refused.is_redundant() =>
            {
                self.changes.caught_up(call, reached).await?;
                let authorized = call.on_key(key)?;
                Ok((shown(call, authorized.resource())?, reached))
            }
            done => {
                let (applied, reached) = done.applied()?;
                Ok((shown(call, &*record(applied)?)?, reached))
            }
        }
    }

    /// Changes a key at the revision that the caller expects, or at whichever it has. The token
    /// keeps a repetition that comes late from doing that to a key that others have changed since.
    pub(super) async fn change(
        &self,
        call: &AdmittedCall,
        key: KeyId,
        expected: Option<Revision>,
        token: Option<Token>,
        command: impl Fn(Revision) -> Command + Send + Sync,
    ) -> Result<Done, CallError> {
        let mut guard = None;
        loop {
            let found = call.on_key(key)?.resource().revision;
            let command = command(expected.unwrap_or(found));
            match self.changes.propose(call, token.clone(), command).await? {
                Done::Refused(Refusal::RevisionMismatch { .. }, reached)
                    if expected.is_none() && call.may_retry(&mut guard).await =>
                {
                    call.audit_record().retried();
                    self.changes.caught_up(call, reached).await?;
                }
                done => return Ok(done),
            }
        }
    }
}

fn record(applied: Applied) -> Result<Box<KeyRecord>, CallError> {
    match applied {
        Applied::Key(key) => Ok(key),
        other => Err(unexpected_outcome(other)),
    }
}
