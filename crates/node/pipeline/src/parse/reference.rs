//! How requests name keys and instances.

use std::fmt;
use std::str::FromStr;

use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::lifecycle::AliasName;
use twinkeep_core::name::InstanceName;

/// An instance's id or name. A text that is both counts as the id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InstanceRef {
    /// By its id.
    Id(InstanceId),
    /// By its name.
    Name(InstanceName),
}

/// A key's id or alias.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyRef {
    /// By its id.
    Id(KeyId),
    /// By an alias.
    Alias(AliasRef),
}

/// `alias/NAME` or `INSTANCE/alias/NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AliasRef {
    /// The instance, if the reference names one.
    pub instance: Option<InstanceRef>,
    /// The alias.
    pub name: AliasName,
}

impl From<InstanceId> for InstanceRef {
    fn from(id: InstanceId) -> Self {
        Self::Id(id)
    }
}

impl From<KeyId> for KeyRef {
    fn from(id: KeyId) -> Self {
        Self::Id(id)
    }
}

impl FromStr for InstanceRef {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = || text.parse().map(Self::Name);
        let expected = "give an instance's name, or its id: `kst-` and 32 lower-case hex digits";
        text.parse().map(Self::Id).or_else(|_| name()).map_err(|_| expected)
    }
}

impl FromStr for AliasRef {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "write an alias as `alias/NAME` or `INSTANCE/alias/NAME`; NAME has \
                                1 to 255 letters, digits, `-`, `_`, `.` and `/`";
        let (instance, name) = match text.split_once('/') {
            Some((instance, name)) if !text.starts_with(AliasName::PREFIX) => {
                (Some(instance), name)
            }
            _ => (None, text),
        };
        let instance = instance.map(str::parse).transpose().map_err(|_| EXPECTED)?;
        Ok(Self { instance, name: name.parse().map_err(|_| EXPECTED)? })
    }
}

impl FromStr for KeyRef {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            Ok(id) => Ok(Self::Id(id)),
            Err(_) if text.contains('/') => text.parse().map(Self::Alias),
            Err(_) => Err("a key id is written `key-` and 32 lower-case hex digits, and an alias \
                           `alias/NAME`"),
        }
    }
}

impl fmt::Display for InstanceRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

impl fmt::Display for AliasRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.instance {
            Some(instance) => write!(f, "{instance}/{}", self.name),
            None => self.name.fmt(f),
        }
    }
}

impl fmt::Display for KeyRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Alias(alias) => alias.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_read_back_as_they_were_written() {
        let (key, instance) = (KeyId::from_bytes([1; 16]), InstanceId::from_bytes([2; 16]));
        for text in [
            key.to_string(),
            "alias/a/B_1".into(),
            "prod/alias/db".into(),
            format!("{instance}/alias/db"),
        ] {
            assert_eq!(text.parse::<KeyRef>().unwrap().to_string(), text);
        }
        for bad in [
            "",
            "db",
            "alias/",
            "Alias/db",
            "prod/db",
            "/alias/db",
            "alias/a b",
            "a/b/alias/db",
            "alias/é",
        ] {
            assert!(bad.parse::<KeyRef>().is_err(), "{bad}");
        }
    }
}
