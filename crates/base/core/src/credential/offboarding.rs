//! Offboarding blocks every credential of a caller, or of a JWT issuer's subject (ADR 129).

use super::CredentialId;
use crate::access_point::ClientKeyId;
use crate::clock::UnixMs;
use crate::login::SecretKey;
use crate::name::access_key::AccessKeyId;
use crate::name::{CallerName, IssuerName};
use crate::record::index::{load_number, store_number};
use crate::record::{Record as _, impl_record};
use crate::state::{Fault, Read, RowMark, Table, Write};

/// Changes with every record, so that one stamp tells a node whether any has changed.
const CHANGES_ROW: &[u8] = b"offboarding-changes";

/// An offboarding. Row of the cluster table: `offboarded/`, the name.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Offboarding {
    /// The caller, or a name that is derived from the subject.
    #[n(0)]
    pub name: CallerName,
    /// The issuer and the `sub` claim, if the name is derived from them.
    #[n(1)]
    pub subject: Option<(IssuerName, String)>,
    /// Who offboarded it.
    #[n(2)]
    pub by: CallerName,
    /// When it was offboarded.
    #[n(3)]
    pub at_ms: UnixMs,
    /// When it was reinstated. The record stays, because older short-lived tokens stay invalid.
    #[n(4)]
    pub reinstated_ms: Option<UnixMs>,
    /// The offboarding with which this one began and ends.
    #[n(5)]
    pub link: Link,
}

/// Ties the names of one person together.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Link {
    /// An admin gave this name.
    #[n(0)]
    None,
    /// This is another name of the person who was offboarded under that name.
    #[n(1)]
    PartOf(#[n(0)] CallerName),
}

impl Offboarding {
    /// What all rows start with.
    pub const PREFIX: &[u8] = b"offboarded/";
    /// What the name of a subject starts with.
    pub const SUBJECT_PREFIX: &str = "subject.";

    /// Returns the mark that changes with any record.
    #[must_use]
    pub fn mark() -> RowMark {
        RowMark::of(Table::Cluster, CHANGES_ROW)
    }

    /// Tells whether a name is offboarded now.
    pub fn blocks(state: &(impl Read + ?Sized), name: &CallerName) -> Result<bool, Fault> {
        Ok(Self::load(state, name)?.is_some_and(|one| one.reinstated_ms.is_none()))
    }

    /// Returns the name that the admin offboarded.
    #[must_use]
    pub const fn origin(&self) -> &CallerName {
        match &self.link {
            Link::None => &self.name,
            Link::PartOf(name) => name,
        }
    }

    /// Returns the records that a name's reinstatement ends: its own, and the person's others.
    pub fn of_person(state: &dyn Read, name: &CallerName) -> Result<Vec<Self>, Fault> {
        let named = Self::load(state, name)?;
        let Some(named) = named.filter(|it| it.reinstated_ms.is_none()) else {
            return Ok(Vec::new());
        };
        let mut all = Self::list(state, Self::PREFIX, &[], usize::MAX)?;
        all.retain(|one| one.reinstated_ms.is_none() && one.origin() == named.origin());
        Ok(all)
    }

    /// Tells whether lists show it. They leave out a subject that is known only by its hash.
    #[must_use]
    pub fn is_listed(&self) -> bool {
        self.link == Link::None || !self.name.as_str().starts_with(Self::SUBJECT_PREFIX)
    }

    /// Returns the time of its last change. It increases with each change.
    #[must_use]
    pub fn changed_ms(&self) -> UnixMs {
        self.reinstated_ms.unwrap_or(self.at_ms)
    }

    /// Stores the record, and changes [`Self::mark`].
    pub fn save(&self, state: &mut dyn Write) -> Result<(), Fault> {
        let changes = load_number(state, CHANGES_ROW)?.saturating_add(1);
        store_number(state, CHANGES_ROW, changes);
        self.store(state);
        Ok(())
    }
}

impl_record!(Offboarding in Cluster, name: CallerName => [Self::PREFIX, name.as_str().as_bytes()]);

/// A stored credential of any kind.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum AnyCredential {
    /// A certificate or token.
    #[n(1)]
    Recorded(#[n(0)] CredentialId),
    /// An AccessKey.
    #[n(2)]
    AccessKey(#[n(0)] AccessKeyId),
    /// A client key.
    #[n(3)]
    ClientKey(#[n(0)] ClientKeyId),
    /// A secret id.
    #[n(4)]
    SecretId(#[n(0)] SecretKey),
}
