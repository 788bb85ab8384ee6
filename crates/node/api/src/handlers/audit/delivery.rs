//! DescribeAudit, EnableAuditDelivery, DisableAuditDelivery, FlushAudit and SetAuditRetention.

use futures::future::join_all;
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::access::Resource;
use twinkeep_core::audit::{
    AuditChange, AuditEdit, Bucket, Destination, Policy, Retention, Settings,
};
use twinkeep_core::id::{DestinationId, InstanceId};
use twinkeep_core::record::{Record as _, RestoreHistory};
use twinkeep_core::root::RootRotationRecord;
use twinkeep_crypto::random;
use twinkeep_delivery::{Access, Progress};
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{AuditLog, instance_id};
use crate::handlers::bucket::{Requested, TEST_MAX};
use crate::handlers::convert::durability;
use crate::maintenance::stored_bucket;

/// Most key changes whose signatures fit into a response.
const SIGNED_KEY_CHANGES_MAX: usize = 64;

pub(super) fn resource(scope: InstanceId) -> Resource {
    match scope {
        InstanceId::CLUSTER => Resource::Cluster,
        instance => Resource::Instance(instance),
    }
}

/// Authorizes a call on the scope that it names, if it names one.
fn scope(
    call: &AdmittedCall,
    instance: &str,
    whole_cluster: bool,
) -> Result<Option<InstanceId>, CallError> {
    match (instance, whole_cluster) {
        ("", false) => Ok(None),
        ("", true) => call.on_cluster().map(|_| Some(InstanceId::CLUSTER)),
        (_, true) => {
            Err(Invalid::Both { one: "instance_id", other: "whole_cluster", hint: "give one" }
                .into())
        }
        (_, false) => Ok(Some(
            call.on_instance(field::parse::<InstanceRef>("instance_id", instance)?)?.resource().id,
        )),
    }
}

pub(super) fn required_scope(
    call: &AdmittedCall,
    instance: &str,
    whole_cluster: bool,
) -> Result<InstanceId, CallError> {
    let missing =
        Invalid::Missing { field: "instance_id", hint: "give an instance, or set whole_cluster" };
    Ok(scope(call, instance, whole_cluster)?.ok_or(missing)?)
}

/// Returns the destinations of a scope, or all that the caller may see.
pub(super) fn selected(
    call: &AdmittedCall,
    scope: Option<InstanceId>,
) -> Result<Vec<Destination>, CallError> {
    let view = call.records().control().view();
    let mut all = match scope {
        Some(scope) => Destination::of_scope(&*view, scope)?,
        None => Destination::stored(&*view)?,
    };
    all.retain(|destination| call.sees(resource(destination.scope)));
    all.sort_by_key(|destination| (destination.scope, destination.enabled_ms));
    Ok(all)
}

pub(crate) fn described(destination: &Destination, progress: Progress) -> v1::AuditDestination {
    let Policy { interval_s, backlog_bytes, drops, alibaba_format } = destination.policy;
    v1::AuditDestination {
        destination_id: destination.id.to_string(),
        instance_id: instance_id(destination.scope),
        bucket: destination.bucket.url.clone(),
        access_key_id: destination.bucket.access_key_id.clone(),
        interval_s,
        backlog_max_bytes: backlog_bytes,
        overflow: if drops { v1::AuditOverflow::Drop } else { v1::AuditOverflow::Refuse }.into(),
        alibaba_format,
        enabled_unix_ms: destination.enabled_ms,
        disabled_unix_ms: destination.disabled.as_ref().map_or(0, |disabled| disabled.at_ms),
        progress: Some(v1::AuditProgress {
            delivered_until_unix_ms: progress.delivered_until_ms,
            lag_s: progress.lag_s,
            backlog_bytes: progress.backlog_bytes,
            backlog_full: progress.is_full,
            dropped_records: progress.dropped,
            error: progress.error,
        }),
    }
}

/// Returns `before` with the settings that the request gives.
fn policy(
    call: &AdmittedCall,
    request: &v1::EnableAuditDeliveryRequest,
    before: Policy,
) -> Result<Policy, CallError> {
    let interval_s =
        Some(request.interval_s).filter(|given| *given != 0).unwrap_or(before.interval_s);
    if !Policy::INTERVAL_S.contains(&interval_s) {
        return Err(Invalid::OutOfRange {
            field: "interval_s",
            number: interval_s.into(),
            range: "give 1 second to 24 hours",
        }
        .into());
    }
    let backlog_bytes =
        Some(request.backlog_max_bytes).filter(|given| *given != 0).unwrap_or(before.backlog_bytes);
    let out_of_range =
        |range| Invalid::OutOfRange { field: "backlog_max_bytes", number: backlog_bytes, range };
    if !Policy::BACKLOG_BYTES.contains(&backlog_bytes) {
        return Err(out_of_range("give 1 MiB to 1 TiB").into());
    }
    if backlog_bytes > before.backlog_bytes.max(Policy::DEFAULT.backlog_bytes)
        && !call.sees(Resource::Cluster)
    {
        return Err(out_of_range(
            "instances share the nodes' disks, so more than 1 GiB needs a cluster-wide admin",
        )
        .into());
    }
    let drops = match v1::AuditOverflow::try_from(request.overflow) {
        Ok(v1::AuditOverflow::Unspecified) => before.drops,
        Ok(overflow) => overflow == v1::AuditOverflow::Drop,
        Err(_) => {
            return Err(
                Invalid::UnknownValue { field: "overflow", number: request.overflow }.into()
            );
        }
    };
    Ok(Policy {
        interval_s,
        backlog_bytes,
        drops,
        alibaba_format: request.alibaba_format.unwrap_or(before.alibaba_format),
    })
}

pub(crate) fn retention(retention: Retention) -> Option<v1::AuditRetention> {
    Some(v1::AuditRetention {
        max_bytes: retention.max_bytes.unwrap_or(0),
        max_age_s: retention.max_age_s.unwrap_or(0),
    })
}

impl AuditLog {
    /// Returns the bucket with the request's credential, or with that of a destination in use.
    fn access(
        &self,
        call: &AdmittedCall,
        request: &v1::EnableAuditDeliveryRequest,
        scope: InstanceId,
    ) -> Result<Access, CallError> {
        let requested = Requested {
            url: &request.bucket,
            access_key_id: &request.access_key_id,
            secret: &request.secret_access_key,
            ca_pem: &request.ca_pem,
        };
        requested.access(|url| {
            let same = selected(call, None)?.into_iter().filter(|other| other.bucket.url == url);
            let used = same.max_by_key(|other| {
                (other.scope == scope, other.disabled.is_none(), other.enabled_ms)
            });
            let (view, custody) = (self.changes.control().view(), self.changes.custody());
            used.map(|used| stored_bucket(&*view, custody, used.id, &used.bucket)).transpose()
        })
    }
}

impl Handle<op::DescribeAudit> for AuditLog {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DescribeAuditRequest,
    ) -> Result<v1::DescribeAuditResponse, CallError> {
        let (delivery, all) = (
            &self.ports.delivery,
            selected(call, scope(call, &request.instance_id, request.whole_cluster)?)?,
        );
        let view = self.changes.control().view();
        let rotations = RootRotationRecord::history(&*view)?;
        let mut abandoned = RestoreHistory::load(&*view, &())?.unwrap_or_default().audit_keys;
        abandoned.retain(|key| rotations.iter().all(|rotation| rotation.keys.audit_key != **key));
        Ok(v1::DescribeAuditResponse {
            node_id: self.ports.audit.identity().node.get(),
            destinations: all
                .iter()
                .map(|destination| described(destination, delivery.progress(destination.id)))
                .collect(),
            retention: retention(Settings::current(&*self.changes.control().view())?.retention),
            log_bytes: if call.sees(Resource::Cluster) { delivery.log_bytes() } else { 0 },
            public_key_pem: self
                .changes
                .custody()
                .sign(&[])
                .map(|(key, _)| key.to_pem())
                .unwrap_or_default(),
            key_changes: key_changes(&rotations, call.sees(Resource::Cluster)),
            abandoned_public_keys_pem: abandoned
                .iter()
                .map(|key| PublicKey(**key).to_pem())
                .collect(),
            state_index: 0,
        })
    }
}

/// The signatures name operators and nodes, which an instance's auditor may not see.
fn key_changes(history: &[RootRotationRecord], with_signatures: bool) -> Vec<v1::AuditKeyChange> {
    let signed_from = history.len().saturating_sub(SIGNED_KEY_CHANGES_MAX);
    let change = |(at, rotation): (usize, &RootRotationRecord)| v1::AuditKeyChange {
        former_public_key_pem: PublicKey(rotation.keys.former_audit_key).to_pem(),
        public_key_pem: PublicKey(rotation.keys.audit_key).to_pem(),
        changed_unix_ms: rotation.at_ms,
        rotation: match with_signatures && at >= signed_from {
            true => rotation.to_bytes().into(),
            false => bytes::Bytes::new(),
        },
    };
    history.iter().enumerate().map(change).collect()
}

impl Handle<op::EnableAuditDelivery> for AuditLog {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::EnableAuditDeliveryRequest,
    ) -> Result<v1::EnableAuditDeliveryResponse, CallError> {
        let scope = required_scope(call, &request.instance_id, request.whole_cluster)?;
        self.changes.control().catch_up(call.deadline()).await?;
        let access = self.access(call, request, scope)?;
        let bucket = Bucket {
            url: access.url.to_string(),
            access_key_id: access.access_key_id.clone(),
            ca_pem: access.ca_pem.clone(),
        };
        self.check_bucket(call, scope, &bucket)?;
        let secret =
            (!access.secret.is_empty()).then(|| SecretBytes::copy_of(access.secret.as_bytes()));
        let mut id_bytes = [0; 16];
        random::fill(&mut id_bytes)?;
        let (new_id, now_ms) = (DestinationId::from_bytes(id_bytes), self.ports.clock.unix_ms());
        let enabled = || {
            Ok::<_, CallError>(
                selected(call, Some(scope))?.into_iter().find(|one| one.disabled.is_none()),
            )
        };
        let wanted = || {
            let before = enabled()?;
            let policy = policy(
                call,
                request,
                before.as_ref().map_or(Policy::DEFAULT, |before| before.policy),
            )?;
            let same = before.as_ref().filter(|before| before.bucket.url == bucket.url);
            let (id, enabled_ms) = same.map_or((new_id, now_ms), |same| (same.id, same.enabled_ms));
            let bucket = bucket.clone();
            let new = Destination { id, scope, bucket, policy, enabled_ms, disabled: None };
            crate::handlers::removal::check(before.as_ref(), &new, request.replace).map(|()| new)
        };
        // The same URL and credential need no test. Limits can then be changed while the bucket is
        // down.
        let (first, before) = (wanted()?, enabled()?);
        if first.id == new_id
            || !request.access_key_id.is_empty()
            || before.is_some_and(|before| before.policy == first.policy)
        {
            self.changes.still_allowed(call).await?;
            self.ports.delivery.test(access, scope, call.wait_deadline(TEST_MAX)).await?;
        }
        let reached = self
            .edit_scope(call, (scope, None), || {
                let destination = wanted()?;
                let sealed = secret.as_ref().map(|secret| {
                    self.changes.custody().seal_bucket_secret(destination.id, secret)
                });
                Ok(AuditEdit::Enable(Box::new(destination), sealed.transpose()?.map(Box::new)))
            })
            .await?;
        // Calls that begin after the response are delivered by every node that is not pending.
        let pending_node_ids = self.changes.visible(call, reached).await?;
        Ok(v1::EnableAuditDeliveryResponse {
            pending_node_ids,
            destination: enabled()?.map(|destination| {
                described(&destination, self.ports.delivery.progress(destination.id))
            }),
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::DisableAuditDelivery> for AuditLog {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DisableAuditDeliveryRequest,
    ) -> Result<v1::DisableAuditDeliveryResponse, CallError> {
        let scope = required_scope(call, &request.instance_id, request.whole_cluster)?;
        let token = self.changes.token(call, request)?;
        let _delivers_this_call = self.ports.delivery.hold();
        let edit = if request.discard_backlog {
            AuditEdit::Discard(scope)
        } else {
            AuditEdit::Disable(scope)
        };
        let reached = self.edit_scope(call, (scope, token), || Ok(edit.clone())).await?;
        Ok(v1::DisableAuditDeliveryResponse {
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::FlushAudit> for AuditLog {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::FlushAuditRequest,
    ) -> Result<v1::FlushAuditResponse, CallError> {
        let all = selected(call, scope(call, &request.instance_id, request.whole_cluster)?)?;
        let progress = join_all(
            all.iter()
                .map(|destination| self.ports.delivery.flush(destination.id, call.deadline())),
        )
        .await;
        let destinations = all
            .iter()
            .zip(progress)
            .map(|(destination, progress)| described(destination, progress))
            .collect();
        Ok(v1::FlushAuditResponse {
            node_id: self.ports.audit.identity().node.get(),
            destinations,
            state_index: 0,
        })
    }
}

impl Handle<op::SetAuditRetention> for AuditLog {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::SetAuditRetentionRequest,
    ) -> Result<v1::SetAuditRetentionResponse, CallError> {
        call.on_cluster()?;
        let limit = |field, given: Option<u64>, min, range| match given {
            Some(number) if (1..min).contains(&number) => {
                Err(Invalid::OutOfRange { field, number, range })
            }
            given => Ok(given.map(|number| Some(number).filter(|number| *number != 0))),
        };
        let bytes = limit(
            "max_bytes",
            request.max_bytes,
            Retention::BYTES_MIN,
            "give at least 4 MiB, or no limit",
        )?;
        let age_s = limit(
            "max_age_s",
            request.max_age_s,
            Retention::AGE_MIN_S,
            "give at least an hour, or no limit",
        )?;
        let changed = |now: Retention| Retention {
            max_bytes: bytes.unwrap_or(now.max_bytes),
            max_age_s: age_s.unwrap_or(now.max_age_s),
        };
        let token = self.changes.token(call, request)?;
        let command = || {
            let now = Settings::current(&*self.changes.control().view())?;
            let edit = AuditEdit::SetRetention(changed(now.retention));
            Ok(AuditChange::Edit { edit, expected: now.revision }.into())
        };
        let (_, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        Ok(v1::SetAuditRetentionResponse {
            retention: retention(Settings::current(&*self.changes.control().view())?.retention),
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}
