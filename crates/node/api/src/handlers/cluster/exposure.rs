//! ListExposure: what a compromise of the root key affects.
//!
//! The list runs through [`SOURCES`] in order. A page token is a source's position, one byte, and
//! the row at which it continues, in unpadded base64url.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use twinkeep_core::access::Scope;
use twinkeep_core::access_key::AccessKey;
use twinkeep_core::access_point::ClientKey;
use twinkeep_core::approvals::Rule;
use twinkeep_core::audit::{Bucket, Destination};
use twinkeep_core::backup::Backups;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{Credential, CredentialId, JwtIssuers};
use twinkeep_core::id::InstanceId;
use twinkeep_core::key::KeyState;
use twinkeep_core::login::LoginRole;
use twinkeep_core::record::{Binding, InstanceRecord, KeyRecord, KeyVersionRecord, Record};
use twinkeep_core::root::{RootRotationRecord, RootState};
use twinkeep_core::secret::Secret;
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::PAGE_ROWS_MAX;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1::{self, Exposure, ExposureKind as Kind};

use super::Cluster;
use super::exposed_secret::Cause;
use crate::maintenance::is_exposed;

/// Most entries of a page.
const ENTRIES_MAX: usize = 500;
/// A page also ends with this many aliases, so that it stays below gRPC's limit of 4 MiB.
const PAGE_ALIASES: usize = 4096;
/// Most rows that are read before other calls get to run.
const CHUNK_ROWS: usize = 128;

/// Reads a chunk of one kind of record. A row gives at most one entry, except the first source's.
type Source = fn(&Scan<'_>) -> Result<Chunk, Fault>;

const SOURCES: [Source; 12] = [
    jwt_issuers,
    credentials,
    access_keys,
    client_keys,
    login_roles,
    instances,
    audit_buckets,
    snapshot_bucket,
    key_versions,
    secrets,
    cluster_access,
    approval_rules,
];
/// How many of the first sources a recovery revokes. They are listed only for a planned one.
const REVOKED_SOURCES: u8 = 5;

impl Handle<op::ListExposure> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListExposureRequest,
    ) -> Result<v1::ListExposureResponse, CallError> {
        call.on_cluster()?;
        let control = self.changes.control();
        let recovery = if request.planned { None } else { last_recovery(&*control.view())? };
        let (mut source, mut from) = match parse_token(&request.page_token)? {
            Some(position) => position,
            None => (if recovery.is_some() { REVOKED_SOURCES } else { 0 }, Vec::new()),
        };
        let (mut entries, mut rows, mut aliases) = (Vec::new(), 0, 0);
        let next_page_token = loop {
            let Some(read) = SOURCES.get(usize::from(source)) else { break String::new() };
            if entries.len() >= ENTRIES_MAX || rows >= PAGE_ROWS_MAX || aliases >= PAGE_ALIASES {
                break URL_SAFE_NO_PAD.encode([vec![source], from].concat());
            }
            let (limit, now_ms) =
                (CHUNK_ROWS.min(ENTRIES_MAX - entries.len()), self.clock.unix_ms());
            let chunk =
                read(&Scan { state: &*control.view(), from: &from, limit, recovery, now_ms })?;
            aliases += chunk.entries.iter().map(|entry| entry.aliases.len()).sum::<usize>();
            entries.extend(chunk.entries);
            (source, from, rows) = match chunk.next {
                Some(next) => (source, next, rows + limit),
                None => (source + 1, Vec::new(), rows),
            };
            tokio::task::yield_now().await;
        };
        Ok(v1::ListExposureResponse {
            entries,
            next_page_token,
            recovered_unix_ms: recovery.map_or(0, |recovery| recovery.at_ms),
            state_index: 0,
        })
    }
}

fn parse_token(token: &str) -> Result<Option<(u8, Vec<u8>)>, CallError> {
    let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| CallError::InvalidPageToken)?;
    match bytes.split_first() {
        None => Ok(None),
        Some((source, from)) if usize::from(*source) < SOURCES.len() => {
            Ok(Some((*source, from.to_vec())))
        }
        Some(_) => Err(CallError::InvalidPageToken),
    }
}

/// The switch of a recovery from a compromise.
#[derive(Clone, Copy)]
struct Recovery {
    index: u64,
    at_ms: UnixMs,
}

fn last_recovery(state: &dyn Read) -> Result<Option<Recovery>, CallError> {
    let Some(index) = RootState::current(state)?.exposed_before else { return Ok(None) };
    let rotation =
        RootRotationRecord::history(state)?.into_iter().rfind(|rotation| rotation.index == index);
    let rotation =
        rotation.ok_or_else(|| CallError::Missing(format!("the rotation at index {index}")))?;
    Ok(Some(Recovery { index, at_ms: rotation.at_ms }))
}

/// The rows that a source reads next.
struct Scan<'a> {
    state: &'a dyn Read,
    from: &'a [u8],
    limit: usize,
    /// `None` for a planned recovery, which affects everything that exists.
    recovery: Option<Recovery>,
    now_ms: UnixMs,
}

/// The entries of some rows, and the row at which their source continues.
struct Chunk {
    entries: Vec<Exposure>,
    next: Option<Vec<u8>>,
}

impl Scan<'_> {
    fn rows<R: Record>(
        &self,
        prefix: &[u8],
        entry: impl Fn(R) -> Result<Option<Exposure>, Fault>,
    ) -> Result<Chunk, Fault> {
        let records = R::list(self.state, prefix, self.from, self.limit)?;
        let last = records.last().filter(|_| records.len() == self.limit);
        let next = last.map(|last| [last.own_row(), vec![0]].concat());
        let entries = records.into_iter().filter_map(|record| entry(record).transpose());
        Ok(Chunk { entries: entries.collect::<Result<_, _>>()?, next })
    }
}

fn entry(kind: Kind, instance: InstanceId, name: impl ToString, detail: impl ToString) -> Exposure {
    let (reason, remedy) = advice(kind);
    Exposure {
        kind: kind.into(),
        instance_id: match instance {
            InstanceId::CLUSTER => String::new(),
            instance => instance.to_string(),
        },
        name: name.to_string(),
        detail: detail.to_string(),
        reason: reason.to_owned(),
        remedy: remedy.to_owned(),
        aliases: Vec::new(),
    }
}

/// Returns the reason and the remedy for a kind of entry.
fn advice(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Unspecified => ("", ""),
        Kind::Certificate | Kind::Token | Kind::AccessKey | Kind::ClientKey => (
            "The attacker could have created or copied the credential.",
            "Issue a new credential after the switch.",
        ),
        Kind::LoginRole => (
            "The attacker could have added or changed the role, or created a secret id.",
            "Create the role and its secret ids again after the switch.",
        ),
        Kind::JwtIssuer => (
            "The attacker could have added or changed the issuer.",
            "Add the issuer again after the switch.",
        ),
        Kind::HsmUser | Kind::KeyProxy | Kind::Bucket => (
            "The root key protected the credential, which works without the cluster.",
            "Change the credential at its owner, then in the cluster. The entry stays listed.",
        ),
        Kind::KeyVersion => (
            "The root key protected the key version. A primary version is still in use.",
            "Rotate or replace the key, and encrypt its data again.",
        ),
        Kind::Secret => Cause::Unchanged.advice(),
        Kind::ClusterAccess => (
            "The attacker could have granted the access.",
            "Review the roles and policies before you issue credentials.",
        ),
    }
}

fn jwt_issuers(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    let entries = JwtIssuers::load(scan.state, &())?
        .into_iter()
        .flat_map(|all| all.issuers)
        .map(|(name, (one, _))| entry(Kind::JwtIssuer, InstanceId::CLUSTER, name, one.issuer));
    Ok(Chunk { entries: entries.collect(), next: None })
}

fn login_roles(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    scan.rows(LoginRole::PREFIX, |LoginRole { key, settings, .. }| {
        Ok(Some(entry(Kind::LoginRole, key.instance, &key, settings.caller)))
    })
}

fn credentials(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    scan.rows(Credential::PREFIX, |Credential { id, details, revoked_ms }| {
        let kind = match id {
            CredentialId::Certificate(_) => Kind::Certificate,
            CredentialId::Token(_) => Kind::Token,
        };
        Ok(details
            .filter(|details| revoked_ms.is_none() && details.expires_ms > scan.now_ms)
            .map(|details| entry(kind, InstanceId::CLUSTER, id, details.caller)))
    })
}

fn access_keys(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    scan.rows(AccessKey::PREFIX, |AccessKey { id, caller, revoked_ms, .. }| {
        Ok(revoked_ms.is_none().then(|| entry(Kind::AccessKey, InstanceId::CLUSTER, id, caller)))
    })
}

fn client_keys(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    scan.rows(ClientKey::PREFIX, |key: ClientKey| {
        Ok(Some(entry(Kind::ClientKey, InstanceId::CLUSTER, key.id, key.access_point)))
    })
}

/// Includes disconnected instances: an earlier copy of the state has their credentials.
fn instances(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    scan.rows(&[], |instance: InstanceRecord| {
        let (id, name) = (instance.id, &instance.name);
        let hsm = instance.hsm.as_ref().map(|hsm| entry(Kind::HsmUser, id, &hsm.access.user, name));
        let proxy = instance.settings.proxy.as_ref();
        Ok(hsm.or_else(|| proxy.map(|one| entry(Kind::KeyProxy, id, &one.access_key_id, name))))
    })
}

/// A directory has no credential.
fn bucket(scope: InstanceId, bucket: &Bucket) -> Option<Exposure> {
    let has_credential = bucket.directory().is_none();
    has_credential.then(|| entry(Kind::Bucket, scope, &bucket.access_key_id, &bucket.url))
}

fn audit_buckets(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    scan.rows(Destination::PREFIX, |one: Destination| Ok(bucket(one.scope, &one.bucket)))
}

fn snapshot_bucket(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    let schedule = Backups::current(scan.state)?.schedule;
    let found = schedule.and_then(|schedule| bucket(InstanceId::CLUSTER, &schedule.plan.bucket));
    Ok(Chunk { entries: found.into_iter().collect(), next: None })
}

fn key_versions(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    let exposed_before = scan.recovery.map_or(u64::MAX, |recovery| recovery.index);
    scan.rows(&[], |version: KeyVersionRecord| {
        if !is_exposed(&version, exposed_before) {
            return Ok(None);
        }
        let key = KeyRecord::load(scan.state, &version.key)?;
        Ok(key.filter(|key| key.state != KeyState::Destroyed).map(|key| {
            let primary = if key.primary == version.number { ", primary" } else { "" };
            let detail = format!("version {}{primary}", version.number);
            let aliases = key.lifecycle.aliases.keys().map(ToString::to_string).collect();
            Exposure { aliases, ..entry(Kind::KeyVersion, key.instance, key.id, detail) }
        }))
    })
}

fn secrets(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    let until_ms = scan.recovery.map_or(UnixMs::MAX, |recovery| recovery.at_ms);
    scan.rows(Secret::PREFIX, |secret: Secret| {
        Ok(secret.current().ok().zip(Cause::of(&secret, until_ms)).map(|(current, cause)| {
            let (detail, (reason, remedy)) = (format!("version {}", current.id), cause.advice());
            Exposure {
                reason: reason.to_owned(),
                remedy: remedy.to_owned(),
                ..entry(Kind::Secret, secret.instance, &secret.name, detail)
            }
        }))
    })
}

fn cluster_access(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    scan.rows(&[], |Binding { caller, grants, attached, .. }| {
        let roles = grants.iter().filter(|grant| grant.scope == Scope::Cluster);
        let policies = attached.policies.iter().filter(|one| one.scope == InstanceId::CLUSTER);
        let held: Vec<_> = roles
            .map(|grant| format!("role {}", grant.role))
            .chain(policies.map(|one| format!("policy {}", one.name)))
            .collect();
        Ok((!held.is_empty())
            .then(|| entry(Kind::ClusterAccess, InstanceId::CLUSTER, caller, held.join(", "))))
    })
}

/// An instance's rule is cluster-wide access too: its approvers decide on every new credential.
fn approval_rules(scan: &Scan<'_>) -> Result<Chunk, Fault> {
    scan.rows(Rule::PREFIX, |Rule { scope, required, approvers, .. }| {
        let names: Vec<_> = approvers.iter().map(|one| one.caller.to_string()).collect();
        let detail = format!("{required} of {}", names.join(", "));
        Ok(Some(Exposure {
            reason: "The attacker could have set the rule, or replaced its keys.".to_owned(),
            remedy: "Confirm each key in `twinkeep approval list-rules` with its owner.".to_owned(),
            ..entry(Kind::ClusterAccess, scope, "approval rule", detail)
        }))
    })
}
