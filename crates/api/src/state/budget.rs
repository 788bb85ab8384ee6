//! Divides `api.key-cache-mib` between the caches that grow with the number of keys, and estimates
//! the memory of their entries.

use twinkeep_core::lifecycle::AliasTargets;
use twinkeep_core::policy::Policy;
use twinkeep_core::record::{KeyRecord, KeyVersionRecord};
use twinkeep_crypto::{KeyHandle, transit};

/// The allocator's header and rounding, or a reference count.
const BLOCK: usize = 32;

/// Bytes for each cache. The shares hold about as many AES keys each.
#[derive(Clone, Copy)]
pub(super) struct Budget {
    pub(super) keys: usize,
    pub(super) versions: usize,
    pub(super) aliases: usize,
    pub(super) open_keys: usize,
}

impl Budget {
    pub(super) const fn of(bytes: usize) -> Self {
        let percent = bytes / 100;
        Self {
            keys: 40 * percent,
            versions: 17 * percent,
            aliases: 15 * percent,
            open_keys: 28 * percent,
        }
    }
}

pub(super) fn key_bytes(key: &KeyRecord) -> usize {
    let lifecycle = &key.lifecycle;
    let tags = lifecycle.tags.iter().flat_map(|(key, value)| [key.as_str(), value.as_str()]);
    let aliases = lifecycle.aliases.keys().map(|alias| alias.as_str());
    let texts =
        [key.description.as_str(), key.created_by.as_str()].into_iter().chain(tags).chain(aliases);
    // A B-tree node has 11 slots, and is at least half full unless it is the only one.
    let tree_nodes = lifecycle.tags.len().div_ceil(5) + lifecycle.aliases.len().div_ceil(5);
    BLOCK
        + size_of::<KeyRecord>()
        + texts.map(|text| BLOCK + text.len()).sum::<usize>()
        + 550 * tree_nodes
        + lifecycle.policy.as_deref().map_or(0, policy_bytes)
}

/// Statements consist of short strings and lists, each with its own block.
fn policy_bytes(policy: &Policy) -> usize {
    let source = policy.source().map_or(0, str::len);
    minicbor::to_vec(policy).map_or(0, |encoded| 16 * (encoded.len() - source) + source)
}

pub(super) fn version_bytes(version: &KeyVersionRecord) -> usize {
    BLOCK
        + size_of::<KeyVersionRecord>()
        + version.public_key.as_ref().map_or(0, |der| BLOCK + der.len())
}

pub(super) fn alias_bytes(targets: &AliasTargets) -> usize {
    3 * BLOCK + size_of::<AliasTargets>() + targets.name.as_str().len() + 64 * targets.keys.len()
}

/// A key pair is parsed by the library, which precomputes values for RSA.
pub(super) fn handle_bytes(handle: &KeyHandle) -> usize {
    use twinkeep_core::key::KeySpec::{Rsa2048, Rsa3072, Rsa4096};
    let bytes = match handle.template().spec {
        Rsa2048 | Rsa3072 | Rsa4096 => 12 << 10,
        spec if spec.is_post_quantum() => 20 << 10,
        spec if spec.secret_bytes().is_none() => 2 << 10,
        _ => 320,
    };
    // A transit key also holds an HMAC key, and an RSA key once for each usage.
    if transit::Version::of(handle).is_some() { 2 * bytes } else { bytes }
}
