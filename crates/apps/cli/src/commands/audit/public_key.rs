//! `twinkeep audit public-key`.

use std::io::{self, Write};

use anyhow::{Context as _, ensure};
use serde::Serialize;
use twinkeep_audit::key_change;
use twinkeep_audit::signed::PublicKey;
use twinkeep_client::{Client, v1};
use twinkeep_core::admission::Approval;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::Operator;
use twinkeep_core::root::RootRotationRecord;

use crate::context::Context;
use crate::ui::output::{Show, plain, show, time};

/// Prints the current key, or with `all` every key that the cluster has had.
pub(super) async fn run(context: &Context, all: bool) -> anyhow::Result<()> {
    let describe = async |node: Client| {
        node.any_state().describe_audit(v1::DescribeAuditRequest::default()).await
    };
    let responses = context.client()?.at_every_node(describe).await?;
    // A node that lags may have missed a rotation.
    let newest = responses
        .into_iter()
        .filter_map(|(_, response)| response.ok())
        .filter(|response| !response.public_key_pem.is_empty())
        .max_by_key(|response| response.state_index)
        .context("every node is sealed; run `twinkeep unseal`")?;
    let current: PublicKey = newest.public_key_pem.parse()?;
    let keys = if all { history(current, &newest.key_changes)? } else { Vec::new() };
    let mut abandoned_public_keys_pem = Vec::new();
    for pem in newest.abandoned_public_keys_pem.iter().filter(|_| all) {
        abandoned_public_keys_pem.push(pem.parse::<PublicKey>()?.to_pem());
    }
    show(
        context.format(),
        &Keys { public_key_pem: current.to_pem(), keys, abandoned_public_keys_pem },
    )
}

/// Returns all keys, oldest first. Fails if a rotation that the node sent does not verify.
fn history(current: PublicKey, changes: &[v1::AuditKeyChange]) -> anyhow::Result<Vec<Key>> {
    let first: PublicKey =
        changes.first().map_or(Ok(current), |change| change.former_public_key_pem.parse())?;
    let mut keys = vec![Key { public_key_pem: first.to_pem(), ..Key::default() }];
    let (mut former, mut previous) = (first, None);
    for change in changes {
        let new: PublicKey = change.public_key_pem.parse()?;
        let mut key = Key {
            public_key_pem: new.to_pem(),
            since_unix_ms: Some(change.changed_unix_ms),
            ..Key::default()
        };
        if !change.rotation.is_empty() {
            let rotation = verified(&change.rotation, [former, new], previous.as_ref())
                .with_context(|| format!("do not trust the audit key {new}"))?;
            let order = &rotation.order;
            key.approved_by = signers(&rotation.approvals, |name| order.approvers.member(name));
            key.confirmed_by = signers(&rotation.confirmations, |name| order.recipient(name));
            previous = Some(rotation);
        }
        former = new;
        keys.push(key);
    }
    ensure!(former == current, "the node's audit key is not that of its last rotation; try again");
    Ok(keys)
}

fn verified(
    bytes: &[u8],
    [former, new]: [PublicKey; 2],
    previous: Option<&RootRotationRecord>,
) -> anyhow::Result<RootRotationRecord> {
    let rotation =
        RootRotationRecord::from_bytes(bytes).context("its rotation cannot be decoded")?;
    let named = [rotation.keys.former_audit_key, rotation.keys.audit_key];
    ensure!(named == [former.0, new.0], "its rotation names other keys");
    key_change::check(&rotation, previous)?;
    Ok(rotation)
}

fn signers<'a>(
    signatures: &[Approval],
    person: impl Fn(&CallerName) -> Option<&'a Operator>,
) -> Vec<Signer> {
    let signer = |person: &Operator| Signer {
        name: person.name.to_string(),
        key: format!("{}:{}", person.recipient, hex::encode(person.signing_key)),
    };
    signatures.iter().filter_map(|signature| person(&signature.operator)).map(signer).collect()
}

#[derive(Debug, Default, Serialize)]
struct Keys {
    /// The current key.
    public_key_pem: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<Key>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    abandoned_public_keys_pem: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
struct Key {
    public_key_pem: String,
    /// `None` for the cluster's first key.
    since_unix_ms: Option<u64>,
    approved_by: Vec<Signer>,
    confirmed_by: Vec<Signer>,
}

#[derive(Debug, Serialize)]
struct Signer {
    name: String,
    /// As `twinkeep operator key` prints it.
    key: String,
}

impl Show for Keys {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.keys.is_empty() {
            return out.write_all(self.public_key_pem.as_bytes());
        }
        for key in &self.keys {
            if let Some(since_ms) = key.since_unix_ms {
                let unchecked =
                    if key.approved_by.is_empty() { "; signatures not checked" } else { "" };
                writeln!(out, "# since {}{unchecked}", time(since_ms))?;
            }
            for (verb, signers) in
                [("approved", &key.approved_by), ("confirmed", &key.confirmed_by)]
            {
                for Signer { name, key } in signers {
                    // Text from the node must not start a PEM block.
                    let line = plain(&format!("{name}={key}")).replace("-----", "?");
                    writeln!(out, "# {verb} by {line}")?;
                }
            }
            out.write_all(key.public_key_pem.as_bytes())?;
        }
        for pem in &self.abandoned_public_keys_pem {
            write!(
                out,
                "# from a rotation that a restore has undone; signatures not checked\n{pem}"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(former: u8, rotation: &'static [u8]) -> v1::AuditKeyChange {
        v1::AuditKeyChange {
            former_public_key_pem: PublicKey([former; 32]).to_pem(),
            public_key_pem: PublicKey([former + 1; 32]).to_pem(),
            changed_unix_ms: 1_800_000_000_000,
            rotation: rotation.into(),
        }
    }

    #[test]
    fn printed_history_is_a_key_file() {
        let keys = history(PublicKey([3; 32]), &[change(1, b""), change(2, b"")]).unwrap();
        let mut out = Vec::new();
        Keys { keys, ..Keys::default() }.table(&mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(PublicKey::all(&text).unwrap(), [1, 2, 3].map(|byte| PublicKey([byte; 32])));
        assert!(text.contains("# since 2027-01-15T08:00:00Z; signatures not checked"), "{text}");
    }

    #[test]
    fn key_without_a_matching_rotation_is_not_printed() {
        let error = |current, change| {
            format!("{:#}", history(PublicKey([current; 32]), &[change]).unwrap_err())
        };
        assert!(error(2, change(1, b"junk")).contains("do not trust"));
        assert!(error(9, change(1, b"")).contains("not that of its last rotation"));
    }
}
