//! Access by group (ADR 127).
//!
//! A group has a [`Binding`] like a caller. A person gets the bindings of the groups that its token
//! lists. If a credential does not show an issuer's groups, it gets only their Denies, all of them.
//!
//! | row of the cluster table | value |
//! |---|---|
//! | `group-access` | a number that rises whenever a group's access or an issuer's groups change |
//! | `group-deny/`, group | empty; lists a group that has a Deny |
//! | `group-policy-bytes/`, instance | the stored size of the policies of groups there |

use crate::credential::{JwtIssuer, JwtIssuers};
use crate::id::InstanceId;
use crate::name::{CallerName, GROUP_PREFIX, IssuerName};
use crate::policy::CallerPolicy;
use crate::record::Binding;
use crate::record::index::{load_number, store_number};
use crate::state::{Fault, Read, RowMark, Table, Write};

/// Most groups of one token. Entra ID sends at most 200.
pub const GROUPS_MAX: usize = 500;
/// Most bytes of the policies of all groups in one instance. One call may evaluate them all.
pub const GROUP_POLICY_BYTES_MAX: u64 = 256 << 10;
/// What a smaller policy counts as, so that their number is limited too.
pub const GROUP_POLICY_BYTES_MIN: u64 = 256;

const CHANGED_ROW: &[u8] = b"group-access";
const DENY_PREFIX: &[u8] = b"group-deny/";

/// What a token says about its holder's groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenGroups {
    /// Its issuer.
    pub issuer: IssuerName,
    /// Sorted and without repetition; `None` if they are missing or incomplete.
    pub groups: Option<Vec<CallerName>>,
}

/// The groups of a caller, as far as one credential shows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Membership {
    /// The groups that it is in.
    #[n(0)]
    pub groups: Vec<CallerName>,
    /// The issuers in whose groups it may be, although the credential does not list them.
    #[n(1)]
    pub unknown: Vec<IssuerName>,
}

/// Returns the issuers with groups that have signed the token, or whose rules can name the caller.
pub fn issuers_of<'a>(
    all: &'a JwtIssuers,
    caller: &CallerName,
    token: Option<&TokenGroups>,
) -> impl Iterator<Item = &'a IssuerName> {
    let concerns = move |name: &IssuerName, issuer: &JwtIssuer| {
        issuer.groups_claim.is_some()
            && (token.is_some_and(|token| token.issuer == *name) || issuer.can_name(caller))
    };
    all.issuers.iter().filter(move |(name, (issuer, _))| concerns(name, issuer)).map(|(at, _)| at)
}

impl Membership {
    /// Returns the groups of a caller that has presented this token, or another credential.
    #[must_use]
    pub fn of(all: &JwtIssuers, caller: &CallerName, token: Option<&TokenGroups>) -> Self {
        let mut membership = Self::default();
        for name in issuers_of(all, caller, token) {
            match token.filter(|token| token.issuer == *name).and_then(|it| it.groups.as_ref()) {
                Some(groups) => membership.groups.clone_from(groups),
                None => membership.unknown.push(name.clone()),
            }
        }
        membership
    }

    /// Tells whether a group's Denies apply to the caller.
    #[must_use]
    pub fn may_include(&self, group: &CallerName) -> bool {
        self.groups.contains(group)
            || group.group_issuer().is_some_and(|issuer| self.unknown.contains(&issuer))
    }

    /// Returns the groups whose Denies apply only because the caller may be in them.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn denying(&self, state: &dyn Read) -> Result<Vec<CallerName>, Fault> {
        let mut all = Vec::new();
        for issuer in &self.unknown {
            all.extend(groups_with_denies(state, issuer)?);
        }
        Ok(all)
    }
}

/// Returns what the names of an issuer's groups start with.
#[must_use]
pub fn prefix_of(issuer: &IssuerName) -> Vec<u8> {
    format!("{GROUP_PREFIX}{issuer}:").into_bytes()
}

/// Returns an issuer's groups that have a Deny.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn groups_with_denies(state: &dyn Read, issuer: &IssuerName) -> Result<Vec<CallerName>, Fault> {
    let prefix = [DENY_PREFIX, &prefix_of(issuer)].concat();
    let name = |row: &[u8]| {
        CallerName::parse_grantee(&String::from_utf8_lossy(&row[DENY_PREFIX.len()..]))
            .map_err(|error| Fault::caused("a stored group's name is not valid", error))
    };
    state.scan(Table::Cluster, &prefix, &[], usize::MAX)?.iter().map(|(row, _)| name(row)).collect()
}

/// Returns the mark that changes with every group's access.
#[must_use]
pub fn access_mark() -> RowMark {
    RowMark::of(Table::Cluster, CHANGED_ROW)
}

/// Changes [`access_mark`].
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn note_change(state: &mut dyn Write) -> Result<(), Fault> {
    let count = load_number(&*state, CHANGED_ROW)?;
    store_number(state, CHANGED_ROW, count + 1);
    Ok(())
}

/// Updates the rows above for a group's binding that is stored.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn index(state: &mut dyn Write, group: &Binding) -> Result<(), Fault> {
    let row = [DENY_PREFIX, group.caller.as_str().as_bytes()].concat();
    match group.attached.policies.iter().any(|one| one.denies().is_some()) {
        true => state.put(Table::Cluster, &row, Vec::new()),
        false => state.delete(Table::Cluster, &row),
    }
    note_change(state)
}

/// Returns the row that counts the bytes of the policies of groups in an instance.
#[must_use]
pub fn policy_bytes_row(instance: InstanceId) -> Vec<u8> {
    [b"group-policy-bytes/".as_slice(), instance.as_bytes()].concat()
}

impl Binding {
    /// Adds a group's roles and policies. The default instances stay, so that no tenant's grant
    /// changes where the caller's names resolve.
    pub fn add_group(&mut self, group: &Self) {
        self.grants.extend(&group.grants);
        let of_group = |one| CallerPolicy { group: Some(group.caller.clone()), ..one };
        self.attached.policies.extend(group.attached.policies.iter().cloned().map(of_group));
    }

    /// Returns it with nothing but its Denies.
    #[must_use]
    pub fn denies(&self) -> Self {
        let mut denies = Self::empty(self.caller.clone());
        denies
            .attached
            .policies
            .extend(self.attached.policies.iter().filter_map(CallerPolicy::denies));
        denies
    }
}
