//! What the JWTs of people last said about them (ADR 127). Lists show it, and offboarding blocks
//! the subject. It never gives access to a key or secret.
//!
//! | row of the cluster table | value |
//! |---|---|
//! | `person/`, caller | [`Person`], indexed by its day, and by its issuer and day |
//! | `count/person/`, issuer | the number of the issuer's people |

use crate::clock::{DAY_MS, now_ms};
use crate::groups::TokenGroups;
use crate::name::{CallerName, IssuerName};
use crate::record::index::{Indexed, load_number, name_term, store_number};
use crate::record::{Record as _, impl_record};
use crate::state::{Fault, Read, Write};
use crate::version::ClusterVersion;

/// Most people of one issuer. A further one replaces the one that was seen longest ago.
pub const PEOPLE_PER_ISSUER_MAX: u64 = 10_000;
/// For how many days a person is kept without being seen.
pub const KEPT_DAYS: u64 = 180;
/// Most bytes of one person's group names. The 200 ids that Entra ID sends fit.
pub const GROUP_BYTES_MAX: usize = 8 << 10;
/// Most people that one command forgets because of their age.
const EXPIRED_MAX: usize = 256;

/// The kinds of index terms.
const BY_DAY: &[u8] = b"d";
const BY_ISSUER: &[u8] = b"i";

/// Tells whether a cluster stores people.
#[must_use]
pub fn are_stored(version: ClusterVersion) -> bool {
    version.0 >= 27
}

/// Returns the days since 1970 on the replicated clock.
///
/// # Errors
/// [`Fault`] when the store fails.
pub fn today(state: &dyn Read) -> Result<u64, Fault> {
    Ok(now_ms(state)? / DAY_MS)
}

/// A caller as its last JWT described it.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Person {
    /// The caller that the JWT mapped to.
    #[n(0)]
    pub caller: CallerName,
    /// The JWT's issuer.
    #[n(1)]
    pub issuer: IssuerName,
    /// The value of the display claim, safe to print; empty if there is none.
    #[n(2)]
    pub display_name: String,
    /// The names of its groups at the issuer, sorted.
    #[n(3)]
    pub groups: Vec<String>,
    /// Whether the JWT did not show its groups, or had more than are stored.
    #[n(4)]
    pub has_unknown_groups: bool,
    /// When it was last seen, as counted by [`today`].
    #[n(5)]
    pub day: u64,
    /// The name under which its `sub` claim is offboarded.
    #[n(6)]
    pub subject_name: Option<CallerName>,
}

impl_record!(Person in Cluster, caller: CallerName => [Person::ROWS, caller.as_str().as_bytes()]);

impl Indexed for Person {
    const ROWS: &'static [u8] = b"person/";

    fn terms(&self) -> Vec<Vec<u8>> {
        let day = self.day.to_be_bytes();
        [BY_DAY.to_vec(), issuer_term(&self.issuer)].map(|of| [&of[..], &day].concat()).into()
    }
}

impl Person {
    /// Describes the holder of a JWT, without a day. `token` is `None` if the issuer has no groups.
    #[must_use]
    pub fn new(
        caller: CallerName,
        issuer: IssuerName,
        display_name: String,
        token: Option<&TokenGroups>,
    ) -> Self {
        let (mut groups, mut bytes) = (Vec::new(), 0);
        for group in token.iter().flat_map(|token| token.groups.iter().flatten()) {
            let name = group.as_str().splitn(3, ':').last().unwrap_or_default();
            bytes += name.len();
            groups.extend((bytes <= GROUP_BYTES_MAX).then(|| name.to_owned()));
        }
        let has_unknown_groups =
            bytes > GROUP_BYTES_MAX || token.is_some_and(|token| token.groups.is_none());
        Self {
            caller,
            issuer,
            display_name,
            groups,
            has_unknown_groups,
            day: 0,
            subject_name: None,
        }
    }

    /// Returns its groups as `group:ISSUER:NAME`.
    pub fn group_names(&self) -> impl Iterator<Item = CallerName> {
        self.groups.iter().filter_map(|name| CallerName::of_group(&self.issuer, name))
    }

    /// Tells whether someone has not been seen for more than [`KEPT_DAYS`].
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn any_expired(state: &dyn Read) -> Result<bool, Fault> {
        Ok(Self::oldest_if_expired(state)?.is_some())
    }

    /// Forgets the people that have expired, and then stores these.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn record(state: &mut dyn Write, seen: &[Self]) -> Result<(), Fault> {
        for _ in 0..EXPIRED_MAX {
            let Some(old) = Self::oldest_if_expired(&*state)? else { break };
            old.forget(state)?;
        }
        for person in seen {
            if let Some(old) = Self::load(&*state, &person.caller)? {
                old.forget(state)?;
            }
            if load_number(&*state, &person.count_row())? >= PEOPLE_PER_ISSUER_MAX
                && let Some(old) = Self::lookup(&*state, &issuer_term(&person.issuer), 1)?.pop()
            {
                old.forget(state)?;
            }
            person.save(state)?;
            person.count(state, 1)?;
        }
        Ok(())
    }

    fn oldest_if_expired(state: &dyn Read) -> Result<Option<Self>, Fault> {
        let first_kept = today(state)?.saturating_sub(KEPT_DAYS);
        Ok(Self::lookup(state, BY_DAY, 1)?.pop().filter(|oldest| oldest.day < first_kept))
    }

    fn forget(&self, state: &mut dyn Write) -> Result<(), Fault> {
        Self::remove(state, &self.caller)?;
        self.count(state, -1)
    }

    fn count(&self, state: &mut dyn Write, change: i64) -> Result<(), Fault> {
        let count = load_number(&*state, &self.count_row())?.saturating_add_signed(change);
        store_number(state, &self.count_row(), count);
        Ok(())
    }

    fn count_row(&self) -> Vec<u8> {
        format!("count/person/{}", self.issuer).into_bytes()
    }
}

fn issuer_term(issuer: &IssuerName) -> Vec<u8> {
    [BY_ISSUER, &name_term(issuer)].concat()
}
