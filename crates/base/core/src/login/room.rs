//! The limits on the records of renewed and revoked tokens, and their counts.
//!
//! | row of the cluster table | u64 |
//! |---|---|
//! | `login-count/`, instance, caller | the caller's records in [`TokenRoom::Revoked`] |
//! | `login-renewed/`, instance, caller | the caller's records in [`TokenRoom::Renewed`] |
//! | `login-renewed/`, instance | the instance's records in [`TokenRoom::Renewed`] |

use super::LoginUsage;
use crate::id::InstanceId;
use crate::name::CallerName;
use crate::record::Record as _;
use crate::record::index::{load_number, store_number};
use crate::state::{Fault, Read, Write};

/// Token records that share their limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(index_only)]
pub enum TokenRoom {
    /// Revoked tokens, and those that were first renewed before cluster version 26.
    #[default]
    #[n(0)]
    Revoked,
    /// Renewed tokens.
    #[n(1)]
    Renewed,
}

impl TokenRoom {
    /// Returns the most records of a caller in an instance, and of an instance.
    #[must_use]
    pub const fn limits(self) -> [u64; 2] {
        match self {
            Self::Revoked => [131_072, 524_288],
            Self::Renewed => [65_536, 262_144],
        }
    }

    /// Returns what the rows of an instance's counts start with. The caller's name follows.
    #[must_use]
    pub fn prefix(self, instance: InstanceId) -> Vec<u8> {
        let name = if self == Self::Revoked { "login-count/" } else { "login-renewed/" };
        [name.as_bytes(), instance.as_bytes()].concat()
    }

    /// Returns the number of an instance's records.
    pub fn total(self, state: &dyn Read, instance: InstanceId) -> Result<u64, Fault> {
        match self {
            Self::Revoked => Ok(LoginUsage::of(state, instance)?.tokens),
            Self::Renewed => load_number(state, &self.prefix(instance)),
        }
    }

    /// Returns the counts that [`Self::limits`] apply to.
    pub fn counts(
        self,
        state: &dyn Read,
        owner: &(InstanceId, CallerName),
    ) -> Result<[u64; 2], Fault> {
        Ok([load_number(state, &self.row(owner))?, self.total(state, owner.0)?])
    }

    /// Adds to the counts of a caller and its instance.
    pub fn add(
        self,
        state: &mut dyn Write,
        owner: &(InstanceId, CallerName),
        change: i64,
    ) -> Result<(), Fault> {
        let [own, tokens] = self.counts(&*state, owner)?.map(|n| n.saturating_add_signed(change));
        store_number(state, &self.row(owner), own);
        match self {
            Self::Revoked => {
                let usage = LoginUsage::of(&*state, owner.0)?;
                LoginUsage { tokens, ..usage }.store(state);
            }
            Self::Renewed => store_number(state, &self.prefix(owner.0), tokens),
        }
        Ok(())
    }

    fn row(self, (instance, caller): &(InstanceId, CallerName)) -> Vec<u8> {
        [self.prefix(*instance).as_slice(), caller.as_str().as_bytes()].concat()
    }
}
