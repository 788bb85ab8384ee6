//! The expected states of a tree of incarnations, and the rules for a restore from the bucket.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;

use crate::continuous_backup::review::{Line, Review};

/// The number of an operation. It also identifies the resource, value, root key or CAs that the
/// operation created, so that a seed's choices do not depend on the cluster's random ids.
pub(super) type Step = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Key,
    Secret,
    Caller,
    Token,
    Certificate,
    AccessKey,
    ClientKey,
    JwtIssuer,
}

impl Kind {
    pub(super) const CREDENTIALS: [Self; 5] =
        [Self::Token, Self::Certificate, Self::AccessKey, Self::ClientKey, Self::JwtIssuer];

    fn label(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Secret => "secret",
            Self::Caller => "caller",
            Self::Token => "token",
            Self::Certificate => "certificate",
            Self::AccessKey => "AccessKey",
            Self::ClientKey => "client key",
            Self::JwtIssuer => "JWT issuer",
        }
    }
}

/// The facts about a resource that hold across incarnations. A JWT issuer that is added again is
/// another resource with the same name.
pub(super) struct Resource {
    pub(super) kind: Kind,
    pub(super) name: String,
    /// For a certificate, its CA.
    pub(super) ca: Option<Step>,
    /// Whether the last explicit change, in any incarnation, was a revocation or a disable.
    pub(super) is_withdrawn: bool,
}

impl Resource {
    pub(super) fn subject(&self) -> String {
        format!("{} {}", self.kind.label(), self.name)
    }
}

/// A resource in one state.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) is_withdrawn: bool,
    /// The fields that are set, by the word that the review has for them.
    pub(super) fields: BTreeMap<&'static str, Step>,
    pub(super) changed: Step,
}

#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) records: BTreeMap<Step, Record>,
    pub(super) root: Step,
    pub(super) ca: Step,
    /// The restores among this state's ancestors have compared this many of [`Model::ends`].
    pub(super) compared: usize,
}

impl State {
    pub(super) fn has_trust_of(&self, other: &Self) -> bool {
        (self.root, self.ca) == (other.root, other.ca)
    }

    /// A certificate needs no record to work, but it needs its CA.
    pub(super) fn accepts(&self, id: Step, resource: &Resource) -> bool {
        resource.ca.is_none_or(|ca| ca == self.ca)
            && self.records.get(&id).map_or(resource.ca.is_some(), |record| !record.is_withdrawn)
    }
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) step: Step,
    pub(super) resources: BTreeMap<Step, Resource>,
    /// The running cluster. While a restore is checked, its point.
    pub(super) state: State,
    /// The last state of each stopped incarnation.
    pub(super) ends: Vec<State>,
}

impl Model {
    pub(super) fn create(&mut self, kind: Kind, name: String) {
        let ca = (kind == Kind::Certificate).then_some(self.state.ca);
        self.resources.insert(self.step, Resource { kind, name, ca, is_withdrawn: false });
        self.change(self.step);
    }

    pub(super) fn change(&mut self, id: Step) -> &mut Record {
        let record = self.state.records.entry(id).or_default();
        record.changed = self.step;
        record
    }

    pub(super) fn set_withdrawn(&mut self, id: Step, is_withdrawn: bool) {
        self.change(id).is_withdrawn = is_withdrawn;
        self.resources.entry(id).and_modify(|resource| resource.is_withdrawn = is_withdrawn);
    }

    /// Returns the states that the point is compared with.
    fn compared(&self) -> &[State] {
        &self.ends[self.state.compared..]
    }

    pub(super) fn has_trust_changes(&self) -> bool {
        !self.compared().iter().all(|end| end.has_trust_of(&self.state))
    }

    /// Tells whether an earlier restore undid a root key rotation that has not been repeated.
    pub(super) fn has_replaced_root(&self) -> bool {
        self.ends.iter().any(|end| end.root > self.state.root)
    }

    /// Checks whether a resource should work after a restore from the bucket.
    pub(super) fn check_use(&self, id: Step, works: bool, review: &Review) -> anyhow::Result<()> {
        let resource = &self.resources[&id];
        let (subject, worked) = (resource.subject(), self.state.accepts(id, resource));
        if works {
            ensure!(!resource.is_withdrawn, "{subject} works, but was revoked or disabled");
            ensure!(worked, "{subject} works, but did not at the point");
        } else if worked {
            // Issuers are compared by name, so another branch may have removed or replaced this
            // one.
            let ends_it = |other: Step| other > id || self.resources[&other].is_withdrawn;
            ensure!(
                self.named(&subject).any(ends_it),
                "{subject} is refused, but was not revoked, disabled or replaced"
            );
            ensure!(review.has_applied(&subject), "{subject} is not listed as applied again");
        }
        Ok(())
    }

    /// Checks that the review has every difference in a resource.
    pub(super) fn check_listed(&self, id: Step, review: &Review) -> anyhow::Result<()> {
        let resource = &self.resources[&id];
        let subject = resource.subject();
        for end in self.compared() {
            let Some(later) = end.records.get(&id) else { continue };
            let is_usable = end.accepts(id, resource) && !resource.is_withdrawn;
            if let Some(record) = self.state.records.get(&id) {
                let fields: BTreeSet<_> = record.fields.keys().chain(later.fields.keys()).collect();
                for field in fields {
                    if record.fields.get(field) != later.fields.get(field) {
                        review.find(&subject, field)?;
                    }
                }
                // A JWT issuer of the same name that the restore removed is listed only once.
                if record.is_withdrawn && is_usable && !review.has_applied(&subject) {
                    review.find(&subject, "")?;
                }
            } else if is_usable || resource.kind == Kind::Key {
                if self.named(&subject).any(|id| self.state.accepts(id, resource)) {
                    ensure!(review.mentions(&subject), "{subject} differs, but is not listed");
                } else {
                    review.find(&subject, "lost")?;
                }
            }
        }
        Ok(())
    }

    /// Checks that a line is about a difference. Absence from a branch must not be called a
    /// deletion.
    pub(super) fn check_line(&self, line: &Line) -> anyhow::Result<()> {
        let differs = |id: Step| {
            self.compared().iter().any(|end| {
                match (self.state.records.get(&id), end.records.get(&id)) {
                    (Some(_), None) => line.detail.contains("never created"),
                    (record, later) => record != later,
                }
            })
        };
        let is_expected = match self.named(&line.subject).next() {
            Some(_) => self.named(&line.subject).any(differs),
            // A creation that was retried can leave a second credential.
            None if Kind::CREDENTIALS.iter().any(|kind| line.subject.starts_with(kind.label())) => {
                true
            }
            // Rotations change records that the model lacks, such as the seals.
            None => self.has_trust_changes(),
        };
        ensure!(is_expected, "{} is untouched, but listed: {}", line.subject, line.detail);
        Ok(())
    }

    /// Turns the point into the restored state, given the checked set of resources that work.
    pub(super) fn carry_over(&mut self, working: &BTreeSet<Step>) {
        for (id, resource) in &self.resources {
            if !self.state.accepts(*id, resource) {
                continue;
            }
            let issued = Record { changed: *id, ..Record::default() };
            let record = self.state.records.entry(*id).or_insert(issued);
            if !working.contains(id) {
                (record.is_withdrawn, record.changed) = (true, self.step);
            }
        }
        self.state.compared = self.ends.len();
    }

    fn named(&self, subject: &str) -> impl Iterator<Item = Step> {
        let named = self.resources.iter().filter(move |(_, found)| found.subject() == subject);
        named.map(|(id, _)| *id)
    }
}
