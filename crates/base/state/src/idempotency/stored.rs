//! Stores an outcome in few bytes, and completes it from the current state for a repeated request.

use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Outcome, Refusal};
use twinkeep_core::policy::Subject;
use twinkeep_core::record::{Binding, InstanceRecord, KeyRecord, Record as _};
use twinkeep_core::secret::{DatabaseConnection, Secret};
use twinkeep_core::state::{Fault, Read};

use super::SecretSummary;

/// An outcome in an idempotency record. The first two variants are encoded as those of [`Outcome`].
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum StoredOutcome {
    /// The whole changed record.
    #[n(1)]
    Applied(#[n(0)] Applied),
    /// A refusal.
    #[n(2)]
    Refused(#[n(0)] Refusal),
    /// The changed record without its details: the lists and long texts.
    #[n(3)]
    Trimmed(#[n(0)] Applied),
    /// The summary of a changed secret.
    #[n(4)]
    Secret(#[n(0)] Box<SecretSummary>),
}

impl From<Outcome> for StoredOutcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Applied(applied) => Self::Applied(applied),
            Outcome::Refused(refusal) => Self::Refused(refusal),
        }
    }
}

impl StoredOutcome {
    /// Removes the fields that can be large.
    pub(crate) fn trimmed(self) -> Self {
        let Self::Applied(mut applied) = self else { return self };
        match &mut applied {
            Applied::Secret(secret) => return Self::Secret(Box::new(SecretSummary::of(secret))),
            Applied::Key(key) => set_key_details(key, None),
            Applied::Instance(instance) => set_instance_details(instance, None),
            Applied::Connection(connection) => set_connection_details(connection, None),
            Applied::Binding(binding) => {
                set_binding_details(binding, None);
                // A response shows only the sum of these revisions.
                let sum = binding.revision_in(binding.attached.revisions.keys());
                binding.attached.revisions =
                    sum.map(|sum| (InstanceId::CLUSTER, sum)).into_iter().collect();
            }
            // These are small, or their commands have no token.
            Applied::Cluster
            | Applied::Admission(_)
            | Applied::Nodes(_)
            | Applied::Reserved(_)
            | Applied::Approval(_)
            | Applied::AccessKey(_)
            | Applied::Credentials(_) => return Self::Applied(applied),
        }
        Self::Trimmed(applied)
    }

    /// Returns the outcome for a repeated request of `principal`, with the current details.
    ///
    /// The details stay empty if the record was deleted, or if it is a key or secret that has
    /// changed and `may_see` refuses it: a token must not show changes after a loss of access.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn completed(
        self,
        state: &dyn Read,
        principal: &CallerName,
        may_see: &dyn Fn(Subject<'_>) -> bool,
    ) -> Result<Outcome, Fault> {
        let applied = match self {
            Self::Refused(refusal) => return Ok(Outcome::Refused(refusal)),
            Self::Secret(summary) => {
                let now = Secret::load(state, &(summary.instance, summary.name.clone()))?
                    .filter(|now| now.origin == summary.origin)
                    .filter(|now| {
                        now.revision == summary.revision || may_see(Subject::Secret(now))
                    });
                Applied::Secret(Box::new(summary.completed(now, principal)))
            }
            Self::Trimmed(Applied::Key(mut key)) => {
                let now = KeyRecord::load(state, &key.id)?
                    .filter(|now| now.revision == key.revision || may_see(Subject::Key(now)));
                set_key_details(&mut key, now);
                Applied::Key(key)
            }
            Self::Trimmed(Applied::Instance(mut instance)) => {
                let now = InstanceRecord::load(state, &instance.id)?;
                set_instance_details(&mut instance, now);
                Applied::Instance(instance)
            }
            Self::Trimmed(Applied::Connection(mut connection)) => {
                let id = (connection.instance, connection.name.clone());
                set_connection_details(&mut connection, DatabaseConnection::load(state, &id)?);
                Applied::Connection(connection)
            }
            Self::Trimmed(Applied::Binding(mut binding)) => {
                let now = Binding::load(state, &binding.caller)?;
                set_binding_details(&mut binding, now);
                Applied::Binding(binding)
            }
            Self::Applied(applied) | Self::Trimmed(applied) => applied,
        };
        Ok(Outcome::Applied(applied))
    }
}

fn set_key_details(key: &mut KeyRecord, from: Option<KeyRecord>) {
    let (description, lifecycle) =
        from.map(|from| (from.description, from.lifecycle)).unwrap_or_default();
    key.description = description;
    key.lifecycle.aliases = lifecycle.aliases;
    key.lifecycle.former_aliases = lifecycle.former_aliases;
    key.lifecycle.tags = lifecycle.tags;
    key.lifecycle.imported = lifecycle.imported;
    key.lifecycle.policy = lifecycle.policy;
}

fn set_instance_details(instance: &mut InstanceRecord, from: Option<InstanceRecord>) {
    let (hsm, reason, settings) =
        from.map(|from| (from.hsm, from.reason, from.settings)).unwrap_or_default();
    instance.hsm = hsm;
    instance.reason = reason;
    instance.settings.placement = settings.placement;
    instance.settings.properties = settings.properties;
    instance.settings.proxy = settings.proxy;
    instance.settings.hsm_assignment = settings.hsm_assignment;
}

fn set_connection_details(connection: &mut DatabaseConnection, from: Option<DatabaseConnection>) {
    (connection.database.ca_pem, connection.database.accounts, connection.claims) = from
        .map(|from| (from.database.ca_pem, from.database.accounts, from.claims))
        .unwrap_or_default();
}

fn set_binding_details(binding: &mut Binding, from: Option<Binding>) {
    (binding.grants, binding.attached.defaults, binding.attached.local) = from
        .map(|from| (from.grants, from.attached.defaults, from.attached.local))
        .unwrap_or_default();
}
