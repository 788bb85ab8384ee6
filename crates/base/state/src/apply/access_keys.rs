//! Creates and revokes AccessKeys.

use twinkeep_core::access_key::{AccessKey, AccessKeyChange};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::index::Indexed as _;
use twinkeep_core::record::stamp::Stamp;
use twinkeep_core::record::{Record, SealedRecord, rules};

use super::{Apply, Stop, is_fresh, now_ms};

/// Most old records that one creation removes.
const PURGED_MAX: usize = 8;

impl Apply<'_> {
    pub(super) fn access_key(
        &mut self,
        change: AccessKeyChange,
        actor: Option<CallerName>,
    ) -> Result<Applied, Stop> {
        let now = now_ms(self.state)?;
        let key = match change {
            AccessKeyChange::Create(id, caller, secret) => {
                self.check_not_offboarded(&caller)?;
                let new = AccessKey {
                    id,
                    caller,
                    created_by: actor.ok_or(Refusal::NoActor)?,
                    created_ms: now,
                    revoked_ms: None,
                };
                self.add_secret(&new, &secret)?;
                self.follow_credential(&new.caller)?;
                new
            }
            AccessKeyChange::Revoke(id) => {
                let mut key = AccessKey::load(self.state, &id)?.ok_or(Refusal::NoAccessKey(id))?;
                key.revoked_ms.get_or_insert(now);
                self.state.delete(
                    SealedRecord::TABLE,
                    &SealedRecord::row(&AccessKey::secret_id(&key.id)),
                );
                key
            }
        };
        key.save(self.state)?;
        Ok(Applied::AccessKey(Box::new(key)))
    }

    fn add_secret(&mut self, new: &AccessKey, secret: &SealedRecord) -> Result<(), Stop> {
        let (kind, owner, row) = AccessKey::secret_id(&new.id);
        if !is_fresh(secret, kind, &owner, &row) || AccessKey::load(self.state, &new.id)?.is_some()
        {
            return Err(Refusal::SealedElsewhere.into());
        }
        let is_old = |key: &AccessKey| {
            key.revoked_ms.is_some_and(|at_ms| {
                at_ms.saturating_add(AccessKey::REVOKED_KEPT_MS) < new.created_ms
            })
        };
        let limit = if rules(self.state)?.has_indexes() { PURGED_MAX } else { usize::MAX };
        let mut old = AccessKey::first_revoked(self.state, limit)?;
        old.retain(is_old);
        let kept = (AccessKey::counted(self.state)? as usize).saturating_sub(old.len());
        let own = AccessKey::active_count(self.state, &new.caller)?;
        for (count, max, what) in [
            (own, AccessKey::PER_CALLER_MAX, "active AccessKeys for one caller; revoke one first"),
            (
                kept,
                AccessKey::MAX,
                "AccessKeys in a cluster, including those revoked in the last 7 days",
            ),
        ] {
            if count >= max {
                return Err(Refusal::LimitReached { what: what.to_owned(), max: max as u64 }.into());
            }
        }
        for key in old {
            AccessKey::remove(self.state, &key.id)?;
            Stamp::Revoked.set(self.state, &key.id, self.signed_ms)?;
        }
        secret.store(self.state);
        Ok(())
    }
}
