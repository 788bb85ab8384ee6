//! Evaluates policies for a call whose address, encryption context and destination are unknown.

use super::condition::Names;
use super::decide::may_match;
use super::{Condition, Effect, Request, Subject, Test};
use crate::access::Permission;
use crate::id::InstanceId;
use crate::record::Binding;

impl Permission {
    /// Tells whether calls with this permission have an encryption context.
    #[must_use]
    pub const fn takes_context(self) -> bool {
        self.uses_key()
            && !matches!(
                self,
                Self::Sign
                    | Self::Verify
                    | Self::GenerateMac
                    | Self::VerifyMac
                    | Self::GetPublicKey
                    | Self::DeriveSharedSecret
                    | Self::Encapsulate
                    | Self::Decapsulate
            )
    }
}

impl Request<'_> {
    /// Returns a request that is allowed if any call with this action and subject is. It may also
    /// be allowed if conditions contradict each other.
    #[must_use]
    pub fn at_best(self) -> Self {
        // The key may be only the destination of ReEncrypt.
        let decrypts = self.decrypts && self.permission != Permission::ReEncrypt;
        Self { favors: Some(Effect::Allow), decrypts, ..self }
    }

    /// Returns a request that is allowed only if no condition on the call can deny it.
    #[must_use]
    pub const fn at_worst(self) -> Self {
        Self { favors: Some(Effect::Deny), ..self }
    }

    /// Returns the assumed result of a condition, or `None` if it must be evaluated.
    pub(super) fn assumes(&self, condition: &Condition, effect: Effect) -> Option<bool> {
        let favored = self.favors?;
        let varies = match condition.test {
            Test::Tag(..) | Test::Vault(_) | Test::Caller(_) => false,
            Test::Principal(_) | Test::PrincipalArn(_) | Test::Account(_) => false,
            Test::Context(..) | Test::ContextKeys(_) => self.permission.takes_context(),
            Test::Source(_) => true,
            Test::Destination(_) => self.permission == Permission::ReEncrypt,
        };
        varies.then_some(effect == favored)
    }
}

impl Binding {
    /// Tells whether an Allow in the caller's own policies covers an existing key or secret, for
    /// any action. Much cheaper than a decision, because it compiles no policy.
    #[must_use]
    pub fn has_allow_on(&self, subject: Subject<'_>) -> bool {
        self.attached
            .policies
            .iter()
            .filter(|one| one.scope == InstanceId::CLUSTER || Some(one.scope) == subject.instance())
            .flat_map(|one| one.policy.statements())
            .any(|statement| {
                statement.effect == Effect::Allow && may_match(statement, subject, Names::Exact)
            })
    }
}
