//! Commands about audit delivery and retention. Each makes all its checks before it writes.

use twinkeep_core::audit::{
    AuditChange, AuditEdit, DRAINING_MAX, Destination, Disabled, Policy, ScopeSettings, Settings,
};
use twinkeep_core::id::{DestinationId, InstanceId, NodeId};
use twinkeep_core::instance::InstanceRefusal;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::index::Indexed as _;
use twinkeep_core::record::{InstanceRecord, NodeRecord, Record, SealedRecord};
use twinkeep_core::rules::{BucketOwner, check_overlap};
use twinkeep_core::state::Fault;
use twinkeep_core::topology::{NodeRole, Standing};

use super::{Apply, Stop, check_revision, is_fresh, next_revision};

impl Apply<'_> {
    pub(super) fn audit(
        &mut self,
        change: AuditChange,
        actor: Option<CallerName>,
    ) -> Result<Applied, Stop> {
        match change {
            AuditChange::Drained(id, node) => self.note_drained(id, node)?,
            AuditChange::Edit { edit, expected } => {
                let mut settings = Settings::current(self.state)?;
                check_revision(settings.revision, expected)?;
                match edit {
                    AuditEdit::SetRetention(retention) => settings.retention = retention,
                    edit => self.edit_delivery(edit, actor)?,
                }
                Settings { revision: next_revision(expected)?, ..settings }.store(self.state);
            }
            AuditChange::EditScope { edit, expected, directory, may_share } => {
                let scope = edit.scope().ok_or(Refusal::Malformed)?;
                check_revision(ScopeSettings::current(self.state, scope)?.revision, expected)?;
                if let AuditEdit::Enable(new, _) = &edit {
                    let (owner, url) = (BucketOwner::Audit(scope), &new.bucket.url);
                    check_overlap(self.state, owner, url, may_share, |_| false)??;
                }
                self.edit_delivery(edit, actor)?;
                let revision = next_revision(expected)?;
                ScopeSettings { scope, directory, revision }.store(self.state);
            }
        }
        Ok(Applied::Cluster)
    }

    fn edit_delivery(&mut self, edit: AuditEdit, actor: Option<CallerName>) -> Result<(), Stop> {
        match edit {
            AuditEdit::SetRetention(_) => return Err(Refusal::Malformed.into()),
            AuditEdit::Enable(new, secret) => {
                self.enable_delivery(&new, secret.as_deref(), actor)?
            }
            AuditEdit::Disable(scope) => self.disable_delivery(scope, actor)?,
            AuditEdit::Discard(scope) => {
                for old in Destination::of_scope(self.state, scope)? {
                    if old.disabled.is_some() {
                        self.delete_destination(old.id)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn enable_delivery(
        &mut self,
        new: &Destination,
        secret: Option<&SealedRecord>,
        actor: Option<CallerName>,
    ) -> Result<(), Stop> {
        if new.scope != InstanceId::CLUSTER {
            let instance = InstanceRecord::load(self.state, &new.scope)?;
            if instance.ok_or(Refusal::NoInstance(new.scope))?.is_released() {
                return Err(InstanceRefusal::Released(new.scope).into());
            }
        }
        let (kind, owner, key) = Destination::secret_id(new.id);
        if secret.is_some_and(|secret| !is_fresh(secret, kind, &owner, &key)) {
            return Err(Refusal::SealedElsewhere.into());
        }
        let old = Destination::load(self.state, &new.id)?;
        let is_same =
            |old: &Destination| old.is_enabled_for(new.scope) && old.bucket.url == new.bucket.url;
        if new.disabled.is_some()
            || !Policy::INTERVAL_S.contains(&new.policy.interval_s)
            || !old.as_ref().is_none_or(is_same)
        {
            return Err(Refusal::Malformed.into());
        }
        if old.is_none() {
            if Destination::of_scope(self.state, new.scope)?.len() > DRAINING_MAX {
                let what = "earlier audit destinations may have undelivered records; wait for \
                            them, or discard their backlog";
                return Err(Refusal::LimitReached {
                    what: what.to_owned(),
                    max: DRAINING_MAX as u64,
                }
                .into());
            }
            self.disable_delivery(new.scope, actor)?;
        }
        new.save(self.state)?;
        secret.iter().for_each(|secret| secret.store(self.state));
        Ok(())
    }

    pub(super) fn disable_delivery(
        &mut self,
        scope: InstanceId,
        by: Option<CallerName>,
    ) -> Result<(), Fault> {
        if let Some(enabled) = Destination::enabled(self.state, scope)? {
            let disabled = Disabled { at_ms: self.signed_ms, by, drained: Default::default() };
            Destination { disabled: Some(disabled), ..enabled }.save(self.state)?;
        }
        Ok(())
    }

    fn note_drained(&mut self, id: DestinationId, node: NodeId) -> Result<(), Fault> {
        let Some(mut destination) = Destination::load(self.state, &id)? else { return Ok(()) };
        let Some(Disabled { drained, .. }) = &mut destination.disabled else { return Ok(()) };
        drained.insert(node);
        let is_done = |node: &NodeRecord| {
            node.role != NodeRole::Data
                || node.standing == Standing::Removed
                || drained.contains(&node.id)
        };
        if NodeRecord::all(self.state)?.iter().all(is_done) {
            self.delete_destination(id)
        } else {
            destination.save(self.state)
        }
    }

    fn delete_destination(&mut self, id: DestinationId) -> Result<(), Fault> {
        self.state.delete(SealedRecord::TABLE, &SealedRecord::row(&Destination::secret_id(id)));
        Destination::remove(self.state, &id)
    }
}
