//! Finds the credentials that expire soon and have no successor, and the limits on token records
//! that are nearly reached.
//!
//! A scan holds the credentials of one owner at a time. Diagnose scans only a small cluster itself,
//! and otherwise returns the result of the scheduler's last scan.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use twinkeep_core::access_point::ClientKey;
use twinkeep_core::ca;
use twinkeep_core::clock::{Clock, DAY_MS, UnixMs};
use twinkeep_core::credential::{Credential, CredentialId};
use twinkeep_core::id::InstanceId;
use twinkeep_core::login::{SecretId, TokenRoom};
use twinkeep_core::record::index::load_row;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_core::state::{Fault, Read, Table};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::state::Caches;
use twinkeep_pipeline::state::expiring::{Expiring, listed_from_ms};
use twinkeep_proto::v1;

/// The kinds of entries.
pub const EXPIRING_KINDS: [&str; 7] =
    ["certificate", "token", "secret-id", "client-key", "agent-token", "agent-certificate", "jwks"];
/// Most rows that Diagnose reads itself.
const INLINE_ROWS_MAX: usize = 4096;
/// Rows that are read before other tasks may run.
const PAGE: usize = 256;
/// A renewed certificate that is valid for at most this long is renewed within its notice period:
/// clients wait until as little as 40% is left.
const RENEWED_OFTEN_MS: u64 = 20 * DAY_MS;
/// Most limits on token records that are listed.
const USAGES_MAX: usize = 20;

/// Returns the list for Diagnose.
pub(crate) async fn current(caches: &Caches, clock: &dyn Clock) -> Result<Expiring, CallError> {
    let (mut list, is_complete) = scan(caches, clock.unix_ms(), INLINE_ROWS_MAX).await?;
    if !is_complete {
        let known = caches.expiring.lock().clone();
        list = match known {
            Some(known) => known,
            // The node has just started.
            None => return refresh_expiring(caches, clock).await,
        };
    }
    with_observations(list, caches, clock)
}

/// Scans all credentials, keeps the result for Diagnose, and returns the list.
pub async fn refresh_expiring(caches: &Caches, clock: &dyn Clock) -> Result<Expiring, CallError> {
    let (list, _) = scan(caches, clock.unix_ms(), usize::MAX).await?;
    *caches.expiring.lock() = Some(list.clone());
    with_observations(list, caches, clock)
}

/// Adds what only this node has seen.
fn with_observations(
    mut list: Expiring,
    caches: &Caches,
    clock: &dyn Clock,
) -> Result<Expiring, CallError> {
    caches.agent_reports.add_due(&mut list, clock.unix_ms(), clock.elapsed());
    for (issuer, at_ms) in caches.outdated_key_sets()? {
        list.add(expiring_entry("jwks", InstanceId::CLUSTER, &issuer, &"", at_ms));
    }
    Ok(list)
}

pub(crate) fn expiring_entry(
    kind: &str,
    instance: InstanceId,
    owner: &impl ToString,
    id: &impl ToString,
    expires_unix_ms: UnixMs,
) -> v1::ExpiringCredential {
    v1::ExpiringCredential {
        kind: kind.to_owned(),
        owner: owner.to_string(),
        id: id.to_string(),
        instance_id: shown_instance(instance),
        agent: String::new(),
        expires_unix_ms,
    }
}

fn shown_instance(id: InstanceId) -> String {
    if id == InstanceId::CLUSTER { String::new() } else { id.to_string() }
}

/// Returns the list, and whether `rows_max` rows were enough for it.
async fn scan(
    caches: &Caches,
    now_ms: UnixMs,
    rows_max: usize,
) -> Result<(Expiring, bool), CallError> {
    let mut scan =
        Scan { caches, now_ms, rows_left: rows_max, list: Expiring::default(), held: Vec::new() };
    scan.credentials().await?;
    scan.secret_ids().await?;
    scan.client_keys().await?;
    scan.token_records().await?;
    Ok((scan.list, scan.rows_left > 0))
}

/// A valid credential and its creation time.
type Held = (v1::ExpiringCredential, UnixMs);

struct Scan<'a> {
    caches: &'a Caches,
    now_ms: UnixMs,
    rows_left: usize,
    list: Expiring,
    /// The credentials of the owner that is being read.
    held: Vec<Held>,
}

impl Scan<'_> {
    /// Visits the keys and values of the cluster table's rows with a prefix.
    async fn rows(
        &mut self,
        prefix: &[u8],
        visit: impl Fn(&mut Self, &dyn Read, &[u8], &[u8]) -> Result<(), Fault> + Send,
    ) -> Result<(), Fault> {
        let (control, mut from) = (self.caches.records.control(), Vec::new());
        while self.rows_left > 0 {
            {
                let view = control.view();
                let rows = view.scan(Table::Cluster, prefix, &from, PAGE)?;
                let Some((last, _)) = rows.last() else { break };
                from = [last.as_slice(), &[0]].concat();
                self.rows_left = self.rows_left.saturating_sub(rows.len());
                rows.iter().try_for_each(|(key, value)| visit(self, &*view, key, value))?;
            }
            tokio::task::yield_now().await;
        }
        self.finish_owner();
        Ok(())
    }

    /// Takes a credential. Those of one owner must follow each other.
    fn hold(&mut self, entry: v1::ExpiringCredential, created_ms: UnixMs) {
        let is_other = |(last, _): &Held| {
            (&last.owner, &last.instance_id) != (&entry.owner, &entry.instance_id)
        };
        if self.held.last().is_some_and(is_other) {
            self.finish_owner();
        }
        let expires_ms = entry.expires_unix_ms;
        // A short-lived one is no successor either: it may have been issued for another purpose.
        if expires_ms > self.now_ms && listed_from_ms(created_ms, expires_ms).is_some() {
            self.held.push((entry, created_ms));
        }
    }

    /// Lists the owner's credentials that are due, unless one of the same kind is at least as new
    /// and expires at least as late.
    fn finish_owner(&mut self) {
        self.held.sort_by_key(|(one, created_ms)| Reverse((one.expires_unix_ms, *created_ms)));
        let mut newest = BTreeMap::new();
        for (entry, created_ms) in self.held.drain(..) {
            if newest.get(&entry.kind).is_some_and(|newest_ms| *newest_ms >= created_ms) {
                continue;
            }
            newest.insert(entry.kind.clone(), created_ms);
            if listed_from_ms(created_ms, entry.expires_unix_ms).is_some_and(|ms| ms <= self.now_ms)
            {
                self.list.add(entry);
            }
        }
    }

    async fn credentials(&mut self) -> Result<(), CallError> {
        let records = &self.caches.records;
        let cluster = records.cluster()?;
        let trusted = ca::trusted(&*records.control().view(), &cluster)?;
        let rows = self.rows(Credential::INDEX_PREFIX, |scan, state, _, row| {
            let Some(Credential { id, details: Some(details), revoked_ms: None }) =
                load_row(state, row)?
            else {
                return Ok(());
            };
            let (caller, created_ms, expires_ms) =
                (&details.caller, details.created_ms, details.expires_ms);
            let is_certificate = matches!(id, CredentialId::Certificate(_));
            let is_renewed_often = details.renewal_of.is_some()
                && expires_ms.saturating_sub(created_ms) <= RENEWED_OFTEN_MS;
            // Diagnose has a separate list of the admins' certificates.
            if is_certificate
                && (is_renewed_often
                    || !trusted.iter().any(|set| set.generation == details.generation.unwrap_or(0))
                    || Binding::load(state, caller)?.is_some_and(|one| one.is_cluster_admin()))
            {
                return Ok(());
            }
            let kind = if is_certificate { "certificate" } else { "token" };
            scan.hold(
                expiring_entry(kind, InstanceId::CLUSTER, caller, &id, expires_ms),
                created_ms,
            );
            Ok(())
        });
        Ok(rows.await?)
    }

    async fn secret_ids(&mut self) -> Result<(), Fault> {
        let rows = self.rows(SecretId::PREFIX, |scan, state, row, _| {
            let secret = load_row::<SecretId>(state, row)?.filter(|one| one.is_valid(scan.now_ms));
            if let Some(SecretId { key: (role, accessor), created_ms, expires_ms, .. }) = secret {
                let expires_ms = expires_ms.unwrap_or(UnixMs::MAX);
                let entry =
                    expiring_entry("secret-id", role.instance, &role, &accessor, expires_ms);
                scan.hold(entry, created_ms);
            }
            Ok(())
        });
        rows.await
    }

    async fn client_keys(&mut self) -> Result<(), Fault> {
        // These rows are not ordered by owner, so each one leads to its owner's few keys.
        let rows = self.rows(ClientKey::PREFIX, |scan, state, row, _| {
            let Some(key) = load_row::<ClientKey>(state, row)? else { return Ok(()) };
            let from_ms = listed_from_ms(key.created_ms, key.not_after_ms);
            let is_successor = |other: &ClientKey| {
                other.created_ms >= key.created_ms && other.not_after_ms > key.not_after_ms
            };
            if from_ms.is_some_and(|from_ms| (from_ms..key.not_after_ms).contains(&scan.now_ms))
                && !ClientKey::stored(state, Some(&key.access_point))?.iter().any(is_successor)
            {
                let (owner, end_ms) = (&key.access_point, key.not_after_ms);
                scan.list.add(expiring_entry(
                    "client-key",
                    InstanceId::CLUSTER,
                    owner,
                    &key.id,
                    end_ms,
                ));
            }
            Ok(())
        });
        rows.await
    }

    async fn token_records(&mut self) -> Result<(), Fault> {
        let records = &self.caches.records;
        let instances = records.instances()?;
        for (room, kind) in [(TokenRoom::Renewed, "renewed"), (TokenRoom::Revoked, "revoked")] {
            let [per_caller, per_instance] = room.limits();
            for instance in self.instances_with_records(room)? {
                let total = room.total(&*records.control().view(), instance)?;
                let is_in_use =
                    instance == InstanceId::CLUSTER || instances.unreleased().contains(&instance);
                if !is_in_use || !is_high(total, per_caller) {
                    continue;
                }
                let usage = |caller: &[u8], used, limit| v1::TokenRecordUsage {
                    kind: kind.to_owned(),
                    instance_id: shown_instance(instance),
                    caller: String::from_utf8_lossy(caller).into_owned(),
                    used,
                    limit,
                };
                self.note_usage(usage(b"", total, per_instance));
                let prefix = room.prefix(instance);
                let rows = self.rows(&prefix, |scan, _, row, count| {
                    let used = count.try_into().map_or(0, u64::from_be_bytes);
                    if let Some(caller @ [_, ..]) = row.get(prefix.len()..) {
                        scan.note_usage(usage(caller, used, per_caller));
                    }
                    Ok(())
                });
                rows.await?;
            }
        }
        Ok(())
    }

    /// Reads one row of each instance that has token records, and none of the other instances.
    fn instances_with_records(&mut self, room: TokenRoom) -> Result<Vec<InstanceId>, Fault> {
        const ID_LEN: usize = 16;
        let mut prefix = room.prefix(InstanceId::CLUSTER);
        prefix.truncate(prefix.len() - ID_LEN);
        let (view, mut from, mut found) =
            (self.caches.records.control().view(), Vec::new(), Vec::new());
        while self.rows_left > 0 {
            let rows = view.scan(Table::Cluster, &prefix, &from, 1)?;
            let id = rows.first().and_then(|(row, _)| row.get(prefix.len()..)?.first_chunk());
            let Some(instance) = id.copied().map(InstanceId::from_bytes) else { break };
            // No caller's name has this byte.
            from = [room.prefix(instance), vec![0xff]].concat();
            self.rows_left -= 1;
            found.push(instance);
        }
        Ok(found)
    }

    fn note_usage(&mut self, usage: v1::TokenRecordUsage) {
        if is_high(usage.used, usage.limit) {
            let all = &mut self.list.token_records;
            all.push(usage);
            all.sort_by_key(|one| Reverse(one.used.saturating_mul(1000) / one.limit));
            all.truncate(USAGES_MAX);
        }
    }
}

const fn is_high(used: u64, limit: u64) -> bool {
    used >= limit / 4 * 3
}
