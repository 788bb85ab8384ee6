//! A person's access: that of its own binding, and that of its groups (ADR 127).

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use twinkeep_core::access::{Grant, Rights};
use twinkeep_core::groups::{Membership, TokenGroups};
use twinkeep_core::name::CallerName;
use twinkeep_core::policy::{Decision, Holder, Request};
use twinkeep_core::record::Binding;
use twinkeep_core::state::Fault;

use super::Caller;
use crate::state::records::Records;

/// The groups in a token, with a digest that stands for them in a cache.
#[derive(Debug)]
pub struct PresentedGroups {
    pub(crate) token: TokenGroups,
    pub(crate) digest: [u8; 32],
}

impl PresentedGroups {
    /// Computes the digest.
    #[must_use]
    pub fn of(token: TokenGroups) -> Arc<Self> {
        let mut digest = Context::new(&SHA256);
        digest.update(token.issuer.as_str().as_bytes());
        digest.update(&[u8::from(token.groups.is_some())]);
        for group in token.groups.iter().flatten() {
            digest.update(group.as_str().as_bytes());
            digest.update(&[0]);
        }
        let digest = digest.finish().as_ref().try_into().expect("SHA-256 gives 32 bytes");
        Arc::new(Self { token, digest })
    }
}

/// A group's access, whose statements its members share.
#[derive(PartialEq)]
pub(crate) struct Group {
    whole: Binding,
    denies: Binding,
}

impl Group {
    pub(crate) fn of(whole: Binding) -> Self {
        let denies = whole.denies();
        // A clone would otherwise compile its policies again.
        for one in whole.attached.policies.iter().chain(&denies.attached.policies) {
            drop(one.policy.compiled());
        }
        Self { whole, denies }
    }
}

/// Where a person's access comes from.
#[derive(Debug)]
pub(super) struct Groups {
    membership: Membership,
    /// The same, without the groups that have no access.
    with_access: Membership,
    own_rights: Rights,
    /// The roles that only a group gives, each with the first such group.
    grants: BTreeMap<Grant, CallerName>,
}

impl Caller {
    /// Returns the caller with the access of its groups.
    pub fn with_groups(&self, membership: Membership, records: &Records) -> Result<Self, Fault> {
        let (mut binding, mut grants) = (self.binding.clone(), BTreeMap::new());
        let mut with_access =
            Membership { groups: Vec::new(), unknown: membership.unknown.clone() };
        for name in &membership.groups {
            let group = records.group(name)?;
            if group.whole.grants.is_empty() && group.whole.attached.policies.is_empty() {
                continue;
            }
            binding.add_group(&group.whole);
            for grant in &group.whole.grants {
                grants.entry(*grant).or_insert_with(|| name.clone());
            }
            with_access.groups.push(name.clone());
        }
        for name in membership.denying(&*records.control().view())? {
            binding.add_group(&records.group(&name)?.denies);
        }
        binding.grants.sort_unstable();
        binding.grants.dedup();
        grants.retain(|grant, _| self.binding.grants.binary_search(grant).is_err());
        let groups = Groups { membership, with_access, own_rights: self.rights.clone(), grants };
        let groups = Some(Box::new(groups));
        Ok(Self { share: self.share, groups, ..Self::of(binding) })
    }

    /// Returns its groups, if an issuer with groups knows the caller.
    pub fn membership(&self) -> Option<&Membership> {
        self.groups.as_ref().map(|groups| &groups.membership)
    }

    /// As [`Self::membership`], without the groups that have no role or policy.
    pub fn groups_with_access(&self) -> &Membership {
        static NONE: Membership = Membership { groups: Vec::new(), unknown: Vec::new() };
        self.groups.as_ref().map_or(&NONE, |groups| &groups.with_access)
    }

    /// Returns the group that gives a role, unless the caller has that role itself.
    pub fn group_with(&self, grant: &Grant) -> Option<&CallerName> {
        self.groups.as_ref()?.grants.get(grant)
    }

    /// Returns the group whose role or policy allows a request.
    pub(crate) fn allowing_group<'a>(
        &'a self,
        request: &Request<'_>,
        decision: &Decision<'a>,
    ) -> Option<&'a CallerName> {
        let Groups { own_rights, grants, .. } = self.groups.as_deref()?;
        if !decision.by_role {
            let Holder::Caller(policy) = decision.allowed_by?.holder else { return None };
            return policy.group.as_ref();
        }
        let (permission, resource) = (request.permission, request.subject.resource());
        if own_rights.allow(permission, resource) {
            return None;
        }
        grants.iter().find(|(grant, _)| grant.allows(permission, resource)).map(|(_, group)| group)
    }
}
