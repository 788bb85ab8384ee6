//! Messages of the services that manage.

use twinkeep_core::access_key::AccessKeyId;
use twinkeep_core::external::{Endpoint, ExternalKeyId};
use twinkeep_core::id::DestinationId;

use super::{request, response};
use crate::limits::PROMOTE_NODES_MAX;
use crate::parse::field;

request!(CreateKeyRequest, |m, a| {
    a.instance(&m.instance_id);
    a.new_key(m.spec(), m.usage(), m.when_stale.as_ref());
    m.setup.iter().for_each(|setup| a.key_setup(setup));
    a.parsed::<ExternalKeyId>("external-key", &m.external_key_id);
    if m.await_import {
        a.detail("state", "PENDING_IMPORT");
    }
});
response!(CreateKeyResponse);
request!(DescribeKeyRequest, |m, a| a.key(&m.key_id));
response!(DescribeKeyResponse);
request!(ListKeysRequest, |m, a| a.instance(&m.instance_id));
response!(ListKeysResponse);
request!(EnableKeyRequest, |m, a| a.key(&m.key_id));
response!(EnableKeyResponse);
request!(DisableKeyRequest, |m, a| a.key(&m.key_id));
response!(DisableKeyResponse);
request!(RotateKeyRequest, |m, a| a.key(&m.key_id));
response!(RotateKeyResponse);
request!(UpdateKeyDescriptionRequest, |m, a| {
    a.key(&m.key_id);
    a.description(&m.description);
});
response!(UpdateKeyDescriptionResponse);
request!(UpdateRotationPolicyRequest, |m, a| {
    a.key(&m.key_id);
    a.detail("period-days", m.period_days);
});
response!(UpdateRotationPolicyResponse);
request!(ScheduleKeyDeletionRequest, |m, a| {
    a.key(&m.key_id);
    a.detail("window-days", m.pending_window_days);
    if m.ignore_secrets {
        a.detail("action", "ignore-secrets");
    }
});
response!(ScheduleKeyDeletionResponse);
request!(CancelKeyDeletionRequest, |m, a| {
    a.key(&m.key_id);
    if m.disable {
        a.detail("disable", true);
    }
});
response!(CancelKeyDeletionResponse);
request!(SetDeletionProtectionRequest, |m, a| {
    a.key(&m.key_id);
    a.detail("protection", if m.enabled { "on" } else { "off" });
});
response!(SetDeletionProtectionResponse);
request!(SetKeyCertificateRequest, |m, a| {
    a.key(&m.key_id);
    if m.delete {
        a.detail("action", "delete");
    }
    if let Ok([first, ..]) =
        twinkeep_pki::pem::read_certificates(m.certificate_pem.as_bytes()).as_deref()
    {
        a.detail(
            "sha256",
            crate::steps::bearer::sha256(first).map(|byte| format!("{byte:02x}")).concat(),
        );
    }
});
response!(SetKeyCertificateResponse);
request!(SetKeyGracePeriodRequest, |m, a| {
    a.key(&m.key_id);
    a.grace_period(m.when_stale.as_ref());
});
response!(SetKeyGracePeriodResponse);
request!(SetInstanceGracePeriodRequest, |m, a| {
    a.instance(&m.instance_id);
    a.grace_period(m.when_stale.as_ref());
});
response!(SetInstanceGracePeriodResponse);
request!(SetMinKeyVersionsRequest, |m, a| {
    a.key(&m.key_id);
    a.min_versions(m.min_decryption_version, m.min_encryption_version);
});
response!(SetMinKeyVersionsResponse);
request!(DeleteKeyMaterialRequest, |m, a| {
    a.key(&m.key_id);
    a.word("key-version-id", &m.key_version_id);
});
response!(DeleteKeyMaterialResponse);
request!(TagKeyRequest, |m, a| {
    a.key(&m.key_id);
    a.tags(&m.tags);
});
response!(TagKeyResponse);
request!(UntagKeyRequest, |m, a| {
    a.key(&m.key_id);
    a.tag_keys(&m.tag_keys);
});
response!(UntagKeyResponse);
request!(CreateAliasRequest, |m, a| {
    a.key(&m.key_id);
    a.key(&m.alias);
});
response!(CreateAliasResponse);
request!(UpdateAliasRequest, |m, a| {
    a.key(&m.key_id);
    a.key(&m.alias);
});
response!(UpdateAliasResponse);
request!(DeleteAliasRequest, |m, a| a.key(&m.alias));
response!(DeleteAliasResponse);
request!(ForgetAliasRequest, |m, a| {
    a.key(&m.key_id);
    a.parsed::<twinkeep_core::lifecycle::AliasName>("former-alias", &m.alias);
});
response!(ForgetAliasResponse);
request!(ListAliasesRequest, |m, a| {
    a.instance(&m.instance_id);
    a.key(&m.key_id);
});
response!(ListAliasesResponse);

request!(CreateInstanceRequest, |m, a| a.new_instance(m));
response!(CreateInstanceResponse, |m, a| m
    .instance
    .iter()
    .for_each(|new| a.instance(&new.instance_id)));
request!(EnableInstanceRequest, |m, a| {
    a.instance(&m.instance_id);
    a.word("vpc", &m.vpc);
    a.words("vswitch", &m.vswitches);
    m.zones.iter().take(2).for_each(|zone| a.words("endpoint", &zone.endpoints));
    a.word("hsm-user", &m.user);
    if m.allow_move {
        a.detail("action", "move");
    }
}, wiping password);
response!(EnableInstanceResponse);
request!(UpgradeInstanceRequest, |m, a| {
    a.instance(&m.instance_id);
    a.terms(m.specification, m.expires_unix_ms, m.auto_renew_months);
});
response!(UpgradeInstanceResponse);
request!(RenewInstanceRequest, |m, a| {
    a.instance(&m.instance_id);
    a.detail("months", m.months);
});
response!(RenewInstanceResponse, |m, a| m
    .instance
    .iter()
    .for_each(|renewed| a.detail("expires-unix-ms", renewed.expires_unix_ms)));
request!(UpdateInstanceRequest, |m, a| {
    a.instance(&m.instance_id);
    a.word("name", &m.name);
    m.deletion_protection
        .iter()
        .for_each(|on| a.detail("protection", if *on { "on" } else { "off" }));
    a.words("associate-vpc", &m.associate_vpcs);
    a.words("dissociate-vpc", &m.dissociate_vpcs);
    if let Some(defaults) = &m.secret_defaults {
        a.parsed::<twinkeep_core::mount::MountPath>("secret-defaults", &defaults.mount);
        a.secret_settings(defaults.settings);
    }
    a.mounts(&m.add_mounts, &m.remove_mounts);
    a.tags(&m.tags);
    a.tag_keys(&m.remove_tag_keys);
});
response!(UpdateInstanceResponse);
request!(ReleaseInstanceRequest, |m, a| {
    a.instance(&m.instance_id);
    a.detail("window-days", m.pending_window_days);
});
response!(ReleaseInstanceResponse);
request!(CancelInstanceReleaseRequest, |m, a| a.instance(&m.instance_id));
response!(CancelInstanceReleaseResponse);

request!(DescribeNetworkRequest, |_m, _a| ());
response!(DescribeNetworkResponse);
request!(SetRegionRequest, |m, a| a.word("region", &m.region));
response!(SetRegionResponse);
request!(CreateVpcRequest, |m, a| {
    a.word("vpc", &m.vpc);
    a.cidrs("cidr", &m.cidrs);
});
response!(CreateVpcResponse);
request!(UpdateVpcRequest, |m, a| {
    a.word("vpc", &m.vpc);
    a.cidrs("add-cidr", &m.add_cidrs);
    a.cidrs("remove-cidr", &m.remove_cidrs);
});
response!(UpdateVpcResponse);
request!(DeleteVpcRequest, |m, a| a.word("vpc", &m.vpc));
response!(DeleteVpcResponse);
request!(CreateVswitchRequest, |m, a| {
    a.word("vswitch", &m.vswitch);
    a.word("vpc", &m.vpc);
    a.zone(&m.zone);
    a.cidrs("cidr", std::slice::from_ref(&m.cidr));
});
response!(CreateVswitchResponse);
request!(DeleteVswitchRequest, |m, a| a.word("vswitch", &m.vswitch));
response!(DeleteVswitchResponse);

request!(DescribeInstanceRequest, |m, a| a.instance(&m.instance_id));
response!(DescribeInstanceResponse);
request!(ListInstancesRequest, |_m, _a| ());
response!(ListInstancesResponse);

request!(IssueCallerCertificateRequest, |m, a| {
    a.caller(&m.caller);
    if m.not_renewable
        || !m.renewable && twinkeep_core::credential::is_final_by_default(m.lifetime_s)
    {
        a.detail("renewable", false);
    }
});
response!(IssueCallerCertificateResponse, |m, a| a.certificate(m));
request!(GrantRolesRequest, |m, a| {
    a.caller(&m.caller);
    a.grants(&m.grants);
});
response!(GrantRolesResponse);
request!(RevokeRolesRequest, |m, a| {
    a.caller(&m.caller);
    a.grants(&m.grants);
});
response!(RevokeRolesResponse);
request!(SetDefaultInstancesRequest, |m, a| a.caller(&m.caller));
response!(SetDefaultInstancesResponse);
request!(ListRoleBindingsRequest, |_m, _a| ());
response!(ListRoleBindingsResponse);

request!(GetStatusRequest, |_m, _a| ());
response!(GetStatusResponse);
request!(DiagnoseRequest, |_m, _a| ());
response!(DiagnoseResponse);
request!(ListMembersRequest, |_m, _a| ());
response!(ListMembersResponse);
request!(WatchTopologyRequest, |_m, _a| ());
response!(WatchTopologyResponse);
request!(AdmitNodeRequest, |m, a| a.admission(m));
response!(AdmitNodeResponse);
request!(PromoteNodesRequest, |m, a| m
    .node_ids
    .iter()
    .take(PROMOTE_NODES_MAX)
    .for_each(|id| a.node(*id)));
response!(PromoteNodesResponse);
request!(RemoveNodeRequest, |m, a| a.node(m.node_id));
response!(RemoveNodeResponse);
request!(RenameNodeRequest, |m, a| {
    a.node(m.node_id);
    if let Ok(name) = twinkeep_core::name::NodeName::parse(&m.name) {
        a.detail("name", name);
    }
});
response!(RenameNodeResponse);
request!(UnsealRequest, |m, a| match (m.forget_shares, m.share.is_empty()) {
    (true, _) => a.detail("action", "forget-shares"),
    (false, false) => a.detail("action", "share"),
    (false, true) => a.detail("action", "passphrase"),
}, wiping share, passphrase);
response!(UnsealResponse, |m, a| a.detail("state", if m.sealed { "sealed" } else { "unsealed" }));
request!(SealRequest, |_m, _a| ());
response!(SealResponse, |_m, a| a.detail("state", "sealed"));
request!(DrainZoneRequest, |m, a| a.zone(&m.zone));
response!(DrainZoneResponse);
request!(UndrainZoneRequest, |m, a| a.zone(&m.zone));
response!(UndrainZoneResponse);
request!(PreferZoneRequest, |m, a| match m.zone.as_str() {
    "" => a.detail("action", "prefer-none"),
    zone => a.zone(zone),
});
response!(PreferZoneResponse);
request!(ListAccessChangesRequest, |_m, _a| ());
response!(ListAccessChangesResponse);
request!(RaiseClusterVersionRequest, |m, a| {
    if let Some(is_limited) = m.limit_audit_logs {
        a.detail("limit-audit-logs", is_limited);
    }
});
response!(RaiseClusterVersionResponse, |m, a| {
    a.detail("from-version", m.from);
    a.detail("to-version", m.to);
});
request!(SetClusterClockRequest, |_m, _a| ());
response!(SetClusterClockResponse, |m, a| {
    a.detail("from-unix-ms", m.from_unix_ms);
    a.detail("to-unix-ms", m.to_unix_ms);
});
request!(SetTimingProfileRequest, |m, a| a.detail("force", m.force));
response!(SetTimingProfileResponse, |m, a| {
    a.detail("from-profile", &m.previous_profile);
    a.detail("to-profile", &m.profile);
});
request!(SetRateLimitsRequest, |m, a| {
    m.instance_writes_per_s.iter().for_each(|rate| a.detail("instance-writes-per-s", rate));
    m.instance_reads_per_s.iter().for_each(|rate| a.detail("instance-reads-per-s", rate));
    m.caller_writes_per_s.iter().for_each(|rate| a.detail("caller-writes-per-s", rate));
    m.caller_reads_per_s.iter().for_each(|rate| a.detail("caller-reads-per-s", rate));
});
response!(SetRateLimitsResponse);
request!(DescribeCasRequest, |_m, _a| ());
response!(DescribeCasResponse);
request!(RotateCaRequest, |m, a| {
    a.choice("step", m.step().as_str_name(), "CA_STEP_");
    a.detail("force", m.force);
    if m.lifetime_days != 0 {
        a.detail("lifetime-days", m.lifetime_days);
    }
});
response!(RotateCaResponse, |m, a| {
    a.detail("changed", m.changed);
    a.detail("issuing-generation", m.issuing_generation);
});
request!(DescribeRootRequest, |_m, _a| ());
response!(DescribeRootResponse);
request!(StageRootRequest, |m, a| {
    a.signers("operator", &m.approvals);
    if m.restage {
        a.detail("action", "restage");
    }
}, wiping passphrase);
response!(StageRootResponse, |m, a| m
    .root_key
    .iter()
    .for_each(|key| a.detail("root-key", &key.label)));
request!(SwitchRootRequest, |m, a| {
    a.signers("confirmed-by", &m.confirmations);
    m.without_node_ids.iter().take(PROMOTE_NODES_MAX).for_each(|id| a.detail("without-node", id));
});
response!(SwitchRootResponse, |m, a| m
    .root_key
    .iter()
    .for_each(|key| a.detail("root-key", &key.label)));
request!(CancelRootRequest, |m, a| {
    a.detail("order", m.number);
    a.signers("operator", m.approval.as_slice());
});
response!(CancelRootResponse);
request!(ConfirmKeyDeletionsRequest, |m, a| a.detail("hold", m.hold_id));
response!(ConfirmKeyDeletionsResponse);
request!(ListExposureRequest, |_m, _a| ());
response!(ListExposureResponse);
request!(SaveSnapshotRequest, |_m, _a| ());
response!(SaveSnapshotResponse);
request!(SetSnapshotScheduleRequest, |m, a| {
    a.parsed::<twinkeep_delivery::BucketUrl>("bucket", &m.bucket);
    if m.validate_only {
        a.detail("action", "validate");
    }
}, wiping secret_access_key);
response!(SetSnapshotScheduleResponse, |m, a| m.schedule.iter().for_each(|schedule| {
    a.detail("interval-s", schedule.interval_s);
    a.detail("keep", schedule.keep);
    if schedule.continuous {
        a.detail("continuous", true);
    }
}));
request!(GetSnapshotScheduleRequest, |_m, _a| ());
response!(GetSnapshotScheduleResponse);
request!(DisableSnapshotScheduleRequest, |_m, a| a.detail("action", "disable"));
response!(DisableSnapshotScheduleResponse);

request!(TailAuditRequest, |_m, _a| ());
response!(TailAuditResponse);
request!(SearchAuditRequest, |m, a| {
    a.instance(&m.instance_id);
    // As a detail: this call must not match a search for uses of the key.
    a.word("search-key", &m.key_id);
    a.parsed::<twinkeep_core::secret::SecretName>("search-secret", &m.secret_name);
    a.word("search-request", &m.request_id);
    a.word("search-caller", &m.caller);
    a.word("search-operation", &m.operation);
    a.word("search-outcome", &m.outcome);
});
response!(SearchAuditResponse);
request!(DescribeAuditRequest, |m, a| a.instance(&m.instance_id));
response!(DescribeAuditResponse);
request!(EnableAuditDeliveryRequest, |m, a| {
    a.instance(&m.instance_id);
    m.bucket.parse::<twinkeep_delivery::BucketUrl>().iter().for_each(|url| a.detail("bucket", url));
}, wiping secret_access_key);
response!(EnableAuditDeliveryResponse, |m, a| m.destination.iter().for_each(|destination| {
    a.detail("destination", &destination.destination_id);
    a.detail("interval-s", destination.interval_s);
    a.detail("backlog-max-bytes", destination.backlog_max_bytes);
    a.choice("overflow", destination.overflow().as_str_name(), "AUDIT_OVERFLOW_");
}));
request!(DisableAuditDeliveryRequest, |m, a| {
    a.instance(&m.instance_id);
    if m.discard_backlog {
        a.detail("action", "discard-backlog");
    }
});
response!(DisableAuditDeliveryResponse);
request!(FlushAuditRequest, |m, a| a.instance(&m.instance_id));
response!(FlushAuditResponse);
request!(SetAuditRetentionRequest, |m, a| {
    m.max_bytes.iter().for_each(|bytes| a.detail("max-bytes", bytes));
    m.max_age_s.iter().for_each(|age_s| a.detail("max-age-s", age_s));
});
response!(SetAuditRetentionResponse);
request!(AcknowledgeLostNodeRequest, |m, a| {
    a.instance(&m.instance_id);
    a.node(m.node_id);
    a.parsed::<DestinationId>("destination", &m.destination_id);
    a.word("restore", &m.restore_id);
    a.detail("manifest", m.last_number);
    a.word("manifest-sha256", &m.last_sha256);
    if !m.unverified.is_empty() {
        a.detail("unverified-objects", m.unverified.len());
    }
    field::reason(&m.reason).iter().for_each(|reason| a.detail("reason", reason));
});
response!(AcknowledgeLostNodeResponse);

request!(AssignHsmRequest, |m, a| {
    a.instance(&m.instance_id);
    a.hsm_login(&m.zones, &m.user);
    if m.withdraw {
        a.detail("action", "withdraw");
    }
});
response!(AssignHsmResponse);
request!(ConnectHsmRequest, |m, a| {
    a.instance(&m.instance_id);
    a.hsm_connection(m);
}, wiping password);
response!(ConnectHsmResponse);
request!(DisconnectHsmRequest, |m, a| a.instance(&m.instance_id));
response!(DisconnectHsmResponse);
request!(DescribeHsmRequest, |m, a| a.instance(&m.instance_id));
response!(DescribeHsmResponse);
request!(ListHsmOrphansRequest, |m, a| a.instance(&m.instance_id));
response!(ListHsmOrphansResponse);
request!(DestroyHsmOrphanRequest, |m, a| {
    a.instance(&m.instance_id);
    a.word("hsm-object", &m.object_id);
});
response!(DestroyHsmOrphanResponse);
request!(BeginImportRequest, |m, a| a.instance(&m.instance_id));
response!(BeginImportResponse, |m, a| a.word("import", &m.import_id));
request!(ImportKeyRequest, |m, a| {
    a.instance(&m.instance_id);
    a.word("import", &m.import_id);
    a.new_key(m.spec(), m.usage(), m.when_stale.as_ref());
    m.setup.iter().for_each(|setup| a.key_setup(setup));
    if let Some(history) = &m.history {
        a.detail("imported-versions", history.versions.len());
        a.min_versions(Some(history.min_decryption_version), Some(history.min_encryption_version));
    }
    if m.new_version {
        a.detail("action", "new-version");
    }
    if m.material_expires_unix_ms != 0 {
        a.detail("expires-unix-ms", m.material_expires_unix_ms);
    }
    a.key(&m.key_id);
});
response!(ImportKeyResponse, |m, a| a.word("key-version-id", &m.key_version_id));
request!(SetHsmSealRequest, |m, a| a.detail("action", if m.remove { "remove" } else { "add" }));
response!(SetHsmSealResponse, |m, a| {
    a.word("hsm-object", &m.object_id);
    a.word("former-hsm-object", &m.former_object_id);
});

request!(CreateAccessKeyRequest, |m, a| a.caller(&m.caller));
response!(CreateAccessKeyResponse, |m, a| m
    .access_key
    .iter()
    .for_each(|key| a.detail("access-key", &key.access_key_id)));
request!(RevokeAccessKeyRequest, |m, a| a.parsed::<AccessKeyId>("access-key", &m.access_key_id));
response!(RevokeAccessKeyResponse, |m, a| m
    .access_key
    .iter()
    .for_each(|key| a.caller(&key.caller)));
request!(ListAccessKeysRequest, |m, a| a.caller(&m.caller));
response!(ListAccessKeysResponse);

request!(CreateEndpointServiceRequest, |m, a| {
    a.word("endpoint-service", &m.name);
    for one in m.endpoints.iter().take(2) {
        a.zone(&one.zone);
        a.parsed::<Endpoint>("endpoint", &one.endpoint);
    }
    a.words("allow", &m.allowed_instances);
    a.detail("auto-accept", m.auto_accept);
});
response!(CreateEndpointServiceResponse);
request!(UpdateEndpointServiceRequest, |m, a| {
    a.word("endpoint-service", &m.name);
    a.words("allow", &m.allow_instances);
    a.words("disallow", &m.disallow_instances);
    m.auto_accept.iter().for_each(|accepts| a.detail("auto-accept", accepts));
});
response!(UpdateEndpointServiceResponse);
request!(DeleteEndpointServiceRequest, |m, a| a.word("endpoint-service", &m.name));
response!(DeleteEndpointServiceResponse);

request!(ConnectExternalRequest, |m, a| {
    a.instance(&m.instance_id);
    m.proxy.iter().for_each(|proxy| a.proxy(proxy));
}, wiping secret_access_key, client_key_pem);
response!(ConnectExternalResponse);
request!(DisconnectExternalRequest, |m, a| a.instance(&m.instance_id));
response!(DisconnectExternalResponse);
request!(DescribeExternalRequest, |m, a| a.instance(&m.instance_id));
response!(DescribeExternalResponse);
request!(SetXksProxyRequest, |m, a| {
    a.instance(&m.instance_id);
    a.detail("xks-proxy", if m.enabled { "on" } else { "off" });
});
response!(SetXksProxyResponse);
