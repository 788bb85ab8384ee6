//! ListReport: inventories across instances, as rows of text.
//!
//! A report is a sequence of sections, each one kind of record in one scope. Every entry is
//! authorized like the list or description that also shows it.

mod access;
mod inventory;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use prost::Message as _;
use twinkeep_core::access::Permission;
use twinkeep_core::clock::{self, DAY_MS, UnixMs, Utc};
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::last_use::Coverage;
use twinkeep_core::policy::Subject;
use twinkeep_core::record::{InstanceRecord, Record as _};
use twinkeep_core::state::Read;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::page_token::Width;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::state::page::{self, Row, Tokens};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1::{self, ReportKind, ReportRow};

use super::audit::AuditLog;
use super::credentials::usable::reached_instances;
use crate::maintenance::collect_uses;

/// Entries of a section by their id, each with its rows.
type Entries = Vec<(String, Row<Vec<ReportRow>>)>;
/// Reads a number of entries after an id, and fewer only at the section's end.
type Reader = fn(&Section<'_>, &str, usize) -> Result<Entries, CallError>;

/// The definition of a report.
struct Report {
    columns: &'static str,
    /// The caller needs one of these somewhere.
    permissions: &'static [Permission],
    readers: &'static [Reader],
}

impl Report {
    const fn of(kind: ReportKind) -> &'static Self {
        match kind {
            ReportKind::Unspecified | ReportKind::Keys => &inventory::KEYS,
            ReportKind::Versions => &inventory::VERSIONS,
            ReportKind::Secrets => &inventory::SECRETS,
            ReportKind::SecretIds => &inventory::SECRET_IDS,
            ReportKind::Access => &access::ACCESS,
            ReportKind::Approvals => &access::APPROVALS,
        }
    }

    fn has_uses(&self) -> bool {
        self.columns.ends_with("usage")
    }
}

/// What a reader works with.
struct Section<'a> {
    call: &'a AdmittedCall,
    state: &'a dyn Read,
    /// An instance, or [`InstanceId::CLUSTER`].
    scope: InstanceId,
    scope_name: String,
    /// The instance to which the request or its connection is limited.
    only: Option<InstanceId>,
    /// The key to which the request is limited.
    key: Option<KeyId>,
    coverage: &'a Coverage,
    now_ms: UnixMs,
    /// Set if the request wants only what was not used since then.
    unused_since: Option<UnixMs>,
}

/// Stands for the cluster in the column `instance`. No instance can have this name.
const ALL_INSTANCES: &str = "*";

fn scope_name(call: &AdmittedCall, scope: InstanceId) -> Result<String, CallError> {
    if scope == InstanceId::CLUSTER {
        return Ok(ALL_INSTANCES.to_owned());
    }
    Ok(call.records().instance(scope)?.map_or_else(|| scope.to_string(), |it| it.name.to_string()))
}

fn subject(scope: InstanceId) -> Subject<'static> {
    if scope == InstanceId::CLUSTER { Subject::Cluster } else { Subject::Instance(scope) }
}

fn row(cells: impl IntoIterator<Item = String>) -> ReportRow {
    ReportRow { cells: cells.into_iter().collect() }
}

fn time(at_ms: impl Into<Option<UnixMs>>) -> String {
    at_ms.into().map(|at_ms| Utc(at_ms - at_ms % 1000).to_string()).unwrap_or_default()
}

fn joined<T: ToString>(all: impl IntoIterator<Item = T>) -> String {
    all.into_iter().map(|one| one.to_string()).collect::<Vec<_>>().join(" ")
}

/// A section, as its scope and its reader's index, and the id of an entry.
#[derive(Clone)]
struct Position((InstanceId, usize), String);

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self((scope, reader), id) = self;
        write!(f, "{scope}/{reader}/{id}")
    }
}

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.splitn(3, '/');
        let mut parse = || {
            let section = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
            Some(Self(section, parts.next()?.to_owned()))
        };
        parse().ok_or("give the next_page_token of the previous page")
    }
}

/// Returns the scopes of a report, and the instance to which it is limited.
fn scopes(
    call: &AdmittedCall,
    request: &v1::ListReportRequest,
) -> Result<(BTreeSet<InstanceId>, Option<InstanceId>), CallError> {
    let mut scopes = reached_instances(call)?;
    let named = match field::optional("instance_id", &request.instance_id)? {
        None => None,
        Some(InstanceRef::Id(id)) => Some(Some(id)),
        Some(InstanceRef::Name(name)) => Some(call.records().instance_named(&name)?),
    };
    let only = match named {
        None => call.endpoint_instance(),
        Some(Some(id)) if scopes.contains(&id) => Some(id),
        Some(_) => {
            let problem = "you have access to no such instance".to_owned();
            return Err(Invalid::Text { field: "instance_id", problem }.into());
        }
    };
    // The history of a released instance stays.
    if request.kind() == ReportKind::Approvals
        && call.has(Permission::ListApprovalRules, Subject::Cluster)
    {
        let all = InstanceRecord::all(&*call.records().control().view())?;
        scopes.extend(all.iter().map(|instance| instance.id));
    }
    scopes.retain(|id| only.is_none_or(|only| only == *id));
    scopes.insert(InstanceId::CLUSTER);
    Ok((scopes, only))
}

impl Handle<op::ListReport> for AuditLog {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListReportRequest,
    ) -> Result<v1::ListReportResponse, CallError> {
        let invalid = |field, problem: &str| Invalid::Text { field, problem: problem.to_owned() };
        let kind = ReportKind::try_from(request.kind);
        let report = Report::of(kind.map_err(|_| invalid("kind", "this node has no such report"))?);
        if !report.permissions.iter().any(|one| call.access().holds(*one)) {
            return Err(CallError::Denied(report.permissions[0]));
        }
        if request.unused_for_s != 0 && !report.has_uses() {
            return Err(invalid("unused_for_s", "this report has no last use; omit it").into());
        }
        let key = field::optional("key_id", &request.key_id)?;
        if key.is_some() && request.kind() != ReportKind::Versions {
            return Err(invalid("key_id", "only the report of key versions takes a key").into());
        }
        let (ports, size) = (self.ports(), field::page_size(request.page_size)?);
        let tokens = call.page_tokens(&*ports.custody, InstanceId::CLUSTER);
        let tokens = Tokens { width: Width::Report, ..tokens };
        let after: Option<Position> = tokens.read(&request.page_token)?;
        let (scopes, only) = scopes(call, request)?;
        // Read before the coverage, which then includes every jump up to this time.
        let (now_ms, cluster_ms) = (ports.clock.unix_ms(), clock::now_ms(&*ports.control.view())?);
        let coverage = if report.has_uses() && request.collection == 0 {
            collect_uses(ports, call.caches()).await?
        } else {
            Coverage::read(&*ports.control.view(), request.collection)?
        };
        // A jump that the cluster has not followed is not yet a gap in the coverage.
        let end_ms = if now_ms.saturating_sub(cluster_ms) > DAY_MS { cluster_ms } else { now_ms };
        let unused_since = (request.unused_for_s != 0)
            .then(|| end_ms.saturating_sub(request.unused_for_s.saturating_mul(1000)));
        let chunk = |after: Option<Position>, limit: usize| -> Result<Vec<_>, CallError> {
            let (view, mut entries) = (ports.control.view(), Vec::new());
            let first = after.as_ref().map(|position| position.0);
            for &scope in scopes.iter().filter(|id| Some(**id) >= first.map(|first| first.0)) {
                let section = Section {
                    call,
                    state: &*view,
                    scope,
                    scope_name: scope_name(call, scope)?,
                    only,
                    key,
                    coverage: &coverage,
                    now_ms,
                    unused_since,
                };
                for (index, read) in report.readers.iter().enumerate() {
                    let here = (scope, index);
                    if Some(here) < first || entries.len() == limit {
                        continue;
                    }
                    let after = after.as_ref().filter(|at| at.0 == here).map_or("", |at| &*at.1);
                    let read = read(&section, after, limit - entries.len())?;
                    entries.extend(read.into_iter().map(|(id, rows)| (Position(here, id), rows)));
                }
                if entries.len() == limit {
                    break;
                }
            }
            Ok(entries)
        };
        let bytes = |rows: &Vec<ReportRow>| rows.iter().map(ReportRow::encoded_len).sum();
        let page = page::scan(after, size, Some(&tokens), bytes, chunk).await?;
        let rows: Vec<_> = page.shown.into_iter().flatten().collect();
        let is_unknown = |row: &ReportRow| row.cells.last().is_some_and(|last| last == "unknown");
        let warnings = match request.kind() {
            ReportKind::Access | ReportKind::Approvals => {
                access::warnings(call, request.kind(), &rows)
            }
            _ => Vec::from_iter(coverage.problem().filter(|_| rows.iter().any(is_unknown))),
        };
        Ok(v1::ListReportResponse {
            columns: report.columns.split(' ').map(str::to_owned).collect(),
            rows,
            next_page_token: page.next_token,
            collection: coverage.collection,
            warnings,
            state_index: 0,
        })
    }
}

impl Section<'_> {
    /// Tells whether the caller has a permission on a subject that the connection reaches.
    fn may(&self, permission: Permission, subject: Subject<'_>) -> bool {
        self.call.endpoint_instance().is_none_or(|only| subject.instance() == Some(only))
            && self.call.has(permission, subject)
    }
}
