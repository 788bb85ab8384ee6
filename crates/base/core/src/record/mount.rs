//! The paths under which the Vault API serves an instance's keys and secrets.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::checked_text::checked_text;
use crate::closed_set::closed_set;

/// Most mounts of an instance, besides the two default ones.
pub const MOUNTS_MAX: usize = 64;
/// The lease of a KV version 1 mount without one of its own: 32 days, as in Vault.
pub const LEASE_S_DEFAULT: u32 = 32 * 24 * 3600;
pub(crate) const DEFAULT_TRANSIT: &str = "transit";
pub(crate) const DEFAULT_KV: &str = "secret";

static DEFAULTS: LazyLock<[(MountPath, MountEngine); 2]> = LazyLock::new(|| {
    [(DEFAULT_TRANSIT, MountEngine::Transit), (DEFAULT_KV, MountEngine::Kv)]
        .map(|(path, engine)| (MountPath(path.to_owned()), engine))
});

closed_set! {
    /// The Vault secrets engine that a mount provides.
    MountEngine, "engine", {
        /// Transit, over keys.
        Transit = 1, "transit";
        /// KV version 2, over secrets.
        Kv = 2, "kv";
        /// KV version 1, over the current versions of secrets.
        Kv1 = 3, "kv1";
    }
}

checked_text! {
    /// The path of a mount, without a leading or trailing `/`.
    MountPath, mount_path
}

checked_text! {
    /// Says what a mount is for.
    MountDescription, mount_description
}

fn mount_description(text: &str) -> Result<String, &'static str> {
    (text.len() <= 256 && text.chars().all(|c| c == '\n' || !c.is_control()))
        .then(|| text.to_owned())
        .ok_or("a mount's description has at most 256 bytes and no control characters")
}

fn mount_path(text: &str) -> Result<String, &'static str> {
    let path = text.trim_matches('/');
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    if path.len() > 64 || !path.split('/').all(is_segment) {
        return Err("a mount's path has 1 to 64 letters, digits, `-`, `_` and `.`, with `/` \
                    between segments");
    }
    if matches!(path.split('/').next(), Some("sys" | "auth" | "identity" | "cubbyhole")) {
        return Err(
            "Vault reserves `sys`, `auth`, `identity` and `cubbyhole`; choose another path",
        );
    }
    Ok(path.to_owned())
}

impl MountPath {
    /// Returns the rest of a request's path, if that is in this mount.
    #[must_use]
    pub fn strip_from<'a>(&self, path: &'a str) -> Option<&'a str> {
        let rest = path.strip_prefix(self.as_str())?;
        if rest.is_empty() { Some(rest) } else { rest.strip_prefix('/') }
    }
}

/// The mounts of an instance. None is inside another. `transit` and `secret` always exist, and are
/// not stored unless `secret` is KV version 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(transparent)]
pub struct Mounts(#[n(0)] BTreeMap<MountPath, MountEngine>);

impl Mounts {
    /// Returns all mounts, the default ones first.
    pub fn iter(&self) -> impl Iterator<Item = (&MountPath, MountEngine)> {
        let added = self.0.iter().map(|(path, engine)| (path, *engine));
        let defaults = DEFAULTS.iter().filter(|(path, _)| !self.0.contains_key(path));
        defaults.map(|(path, engine)| (path, *engine)).chain(added)
    }

    /// Returns the mount that contains a request's path, and the rest of that path.
    #[must_use]
    pub fn find<'a>(&self, path: &'a str) -> Option<(&MountPath, MountEngine, &'a str)> {
        self.iter().find_map(|(mount, engine)| Some((mount, engine, mount.strip_from(path)?)))
    }

    /// Adds a mount, unless the same one exists.
    ///
    /// # Errors
    /// If it overlaps another mount, or there are too many.
    pub fn add(&mut self, path: MountPath, engine: MountEngine) -> Result<(), String> {
        let overlapping = self.iter().find(|(other, _)| {
            other.strip_from(path.as_str()).is_some() || path.strip_from(other.as_str()).is_some()
        });
        match overlapping {
            Some(existing) if existing == (&path, engine) => Ok(()),
            Some((other, _)) => Err(format!("path is already in use at {other}/; choose another")),
            None if self.iter().count() >= MOUNTS_MAX + DEFAULTS.len() => {
                Err(format!("an instance has at most {MOUNTS_MAX} added mounts; remove one first"))
            }
            None => {
                self.0.insert(path, engine);
                Ok(())
            }
        }
    }

    /// Sets the version of a KV mount. Returns false unless both engines are KV.
    pub fn set_kv_version(&mut self, path: &MountPath, engine: MountEngine) -> bool {
        let is_kv = |engine| engine != MountEngine::Transit;
        if !is_kv(engine) || !self.iter().any(|(other, old)| other == path && is_kv(old)) {
            return false;
        }
        match (path.as_str(), engine) {
            (DEFAULT_KV, MountEngine::Kv) => self.0.remove(path),
            _ => self.0.insert(path.clone(), engine),
        };
        true
    }

    /// Removes a mount, if it exists.
    ///
    /// # Errors
    /// If it is a default mount.
    pub fn remove(&mut self, path: &MountPath) -> Result<(), String> {
        if DEFAULTS.iter().any(|(default, _)| default == path) {
            return Err(format!("every instance has the mount {path}; it cannot be removed"));
        }
        self.0.remove(path);
        Ok(())
    }
}
