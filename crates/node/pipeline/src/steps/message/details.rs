//! The parameters of a change, as named resources of its audit record.
//!
//! Requests are recorded before they are validated. Each value is therefore parsed here first, so
//! that a secret pasted into the wrong field does not reach the log. Repeated fields are cut only
//! at a length that the handler refuses.

use std::fmt::Display;

use twinkeep_core::external;
use twinkeep_core::mount::{MOUNTS_MAX, MountPath};
use twinkeep_core::name::{CallerName, Description, InstanceName, ZoneName};
use twinkeep_core::network::{CIDRS_MAX, Cidr, VPCS_MAX};
use twinkeep_core::record::Binding;
use twinkeep_core::tag::{KEY_TAGS_MAX, TagKey};
use twinkeep_pki::{Facts, pem};
use twinkeep_proto::v1;

use super::AuditFields;
use crate::parse::field;
use crate::parse::reference::{InstanceRef, KeyRef};
use crate::state::audit_detail;

/// Most items of a repeated field that are recorded. Requests with more are refused.
const ITEMS_MAX: usize = 16;
/// Most certificates of a PEM field that are recorded: more than fit into its limit of 16 KiB.
pub(super) const CERTIFICATES_MAX: usize = 256;

impl AuditFields {
    /// Adds a value that the node produced or has validated, in several resources if it is long.
    pub fn detail(&mut self, kind: &'static str, value: impl Display) {
        audit_detail::add(&mut self.resources, kind, value);
    }

    /// Adds as much of a text as fits into one resource.
    pub(crate) fn truncated_detail(&mut self, kind: &'static str, text: String) {
        self.resources.push(audit_detail::named(kind, text));
    }

    /// Adds an identifier: 1 to 64 letters, digits, `-`, `.` and `_`.
    pub(super) fn word(&mut self, kind: &'static str, text: &str) {
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if (1..=64).contains(&text.len()) && text.bytes().all(fits) {
            self.detail(kind, text);
        }
    }

    pub(super) fn parsed<T: std::str::FromStr + Display>(
        &mut self,
        kind: &'static str,
        text: &str,
    ) {
        text.parse::<T>().iter().for_each(|value| self.detail(kind, value));
    }

    pub(super) fn proxy(&mut self, proxy: &v1::ExternalProxy) {
        self.parsed::<external::Endpoint>("endpoint", &proxy.endpoint);
        self.word("endpoint-service", &proxy.endpoint_service);
        self.parsed::<external::ProxyPath>("path", &proxy.path);
        proxy
            .fingerprints
            .iter()
            .take(ITEMS_MAX)
            .for_each(|text| self.parsed::<external::Fingerprint>("fingerprint", text));
        self.parsed::<twinkeep_core::access_key::AccessKeyId>(
            "proxy-access-key",
            &proxy.access_key_id,
        );
        for (kind, pem) in [
            ("ca-certificate", &proxy.ca_certificate_pem),
            ("client-certificate", &proxy.client_certificate_pem),
        ] {
            twinkeep_xks::fingerprints(pem)
                .iter()
                .take(CERTIFICATES_MAX)
                .for_each(|fingerprint| self.detail(kind, fingerprint));
        }
    }

    pub(super) fn words(&mut self, kind: &'static str, texts: &[String]) {
        texts.iter().take(VPCS_MAX).for_each(|text| self.word(kind, text));
    }

    pub(super) fn mounts(&mut self, added: &[v1::Mount], removed: &[String]) {
        for mount in added.iter().take(MOUNTS_MAX) {
            self.parsed::<MountPath>("mount", &mount.path);
            self.choice("engine", mount.engine().as_str_name(), "MOUNT_ENGINE_");
            if mount.description.is_some() {
                self.detail("mount-description", "changed");
            }
        }
        removed.iter().take(MOUNTS_MAX).for_each(|path| self.parsed::<MountPath>("unmount", path));
    }

    pub(super) fn cidrs(&mut self, kind: &'static str, texts: &[String]) {
        for cidr in texts.iter().take(CIDRS_MAX).filter_map(|text| text.parse::<Cidr>().ok()) {
            self.detail(kind, cidr);
        }
    }

    pub(super) fn terms(
        &mut self,
        quotas: Option<v1::InstanceSpecification>,
        expires_ms: Option<u64>,
        months: Option<u32>,
    ) {
        let v1::InstanceSpecification { qps, keys, secrets, vpcs } = quotas.unwrap_or_default();
        for (kind, limit) in [("qps", qps), ("keys", keys), ("secrets", secrets), ("vpcs", vpcs)] {
            limit.iter().for_each(|limit| self.detail(kind, limit));
        }
        expires_ms.iter().for_each(|at_ms| self.detail("expires-unix-ms", at_ms));
        months.iter().for_each(|months| self.detail("auto-renew-months", months));
    }

    /// Adds an enum value by its name without the prefix, unless it is unspecified.
    pub(super) fn choice(&mut self, kind: &'static str, name: &str, prefix: &str) {
        if let Some(name) = name.strip_prefix(prefix).filter(|name| *name != "UNSPECIFIED") {
            self.detail(kind, name);
        }
    }

    pub(super) fn zone(&mut self, name: &str) {
        if let Ok(zone) = name.parse::<ZoneName>() {
            self.detail("zone", zone);
        }
    }

    pub(super) fn description(&mut self, text: &str) {
        if Description::parse(text).is_ok() {
            self.detail("description", text);
        }
    }

    pub(super) fn tags(&mut self, tags: &[v1::Tag]) {
        for (key, value) in field::tags_up_to(tags, KEY_TAGS_MAX).unwrap_or_default() {
            self.detail("tag", format!("{}={}", key.as_str(), value.as_str()));
        }
    }

    pub(super) fn tag_keys(&mut self, keys: &[String]) {
        for key in keys.iter().take(KEY_TAGS_MAX).filter_map(|key| key.parse::<TagKey>().ok()) {
            self.detail("tag", key.as_str());
        }
    }

    pub(super) fn new_key(
        &mut self,
        spec: v1::KeySpec,
        usage: v1::KeyUsage,
        when_stale: Option<&v1::WhenStale>,
    ) {
        self.choice("spec", spec.as_str_name(), "KEY_SPEC_");
        self.choice("usage", usage.as_str_name(), "KEY_USAGE_");
        self.when_stale(when_stale);
    }

    pub(super) fn key_setup(&mut self, setup: &v1::KeySetup) {
        self.parsed::<twinkeep_core::lifecycle::AliasName>(super::ALIAS, &setup.alias);
        if setup.deletion_protection {
            self.detail("protection", "on");
        }
        if setup.rotation_period_days != 0 {
            self.detail("period-days", setup.rotation_period_days);
        }
        if let Some(transit) = setup.transit {
            self.detail("transit", if transit.derived { "derived" } else { "plain" });
            self.choice("cipher", transit.cipher().as_str_name(), "TRANSIT_CIPHER_");
            if transit.hmac_key_bytes != 0 {
                self.detail("hmac-key-bytes", transit.hmac_key_bytes);
            }
        }
    }

    pub(super) fn min_versions(&mut self, decryption: Option<u32>, encryption: Option<u32>) {
        decryption.iter().for_each(|number| self.detail("min-decryption-version", number));
        encryption.iter().for_each(|number| self.detail("min-encryption-version", number));
    }

    pub(super) fn new_instance(&mut self, request: &v1::CreateInstanceRequest) {
        if let Ok(name) = request.name.parse::<InstanceName>() {
            self.detail("name", name);
        }
        self.choice("type", request.r#type().as_str_name(), "INSTANCE_TYPE_");
        self.parsed::<twinkeep_core::arn::Region>("aws-region", &request.aws_region);
        if request.no_enable {
            self.detail("action", "no-enable");
        }
        let (expires_ms, months) = (request.expires_unix_ms, request.auto_renew_months);
        self.terms(
            request.specification,
            Some(expires_ms).filter(|ms| *ms != 0),
            Some(months).filter(|months| *months != 0),
        );
        self.when_stale(request.when_stale.as_ref());
    }

    pub(super) fn grace_period(&mut self, when_stale: Option<&v1::WhenStale>) {
        match when_stale {
            None => self.detail("when-stale", "inherited"),
            chosen => self.when_stale(chosen),
        }
    }

    fn when_stale(&mut self, when_stale: Option<&v1::WhenStale>) {
        match when_stale.and_then(|when_stale| when_stale.choice) {
            Some(v1::when_stale::Choice::FailClosed(_)) => self.detail("when-stale", "fail-closed"),
            Some(v1::when_stale::Choice::GraceS(seconds)) => {
                self.detail("when-stale", format!("{seconds}s"))
            }
            None => {}
        }
    }

    /// Adds each grant as `ROLE@scope`.
    pub(super) fn grants(&mut self, grants: &[v1::Grant]) {
        for grant in grants.iter().take(Binding::GRANTS_MAX) {
            let scope = match (grant.instance_id.as_str(), grant.key_id.as_str()) {
                ("", "") => Some("cluster".to_owned()),
                (instance, "") => instance.parse::<InstanceRef>().ok().map(|id| id.to_string()),
                (_, key) => key.parse::<KeyRef>().ok().map(|id| id.to_string()),
            };
            let role = grant.role().as_str_name().trim_start_matches("ROLE_");
            self.detail("grant", format!("{role}@{}", scope.as_deref().unwrap_or("invalid")));
        }
    }

    pub(super) fn admission(&mut self, request: &v1::AdmitNodeRequest) {
        self.choice("role", request.role().as_str_name(), "NODE_ROLE_");
        self.zone(&request.zone);
        self.signers("operator", &request.approvals);
    }

    /// Adds the names in approvals or confirmations. Operators and share holders may both confirm.
    pub(super) fn signers(&mut self, kind: &'static str, signatures: &[v1::Approval]) {
        for signature in signatures.iter().take(2 * ITEMS_MAX) {
            if let Ok(name) = CallerName::parse(&signature.operator) {
                self.detail(kind, name);
            }
        }
    }

    pub(super) fn hsm_login(&mut self, zones: &[v1::HsmZone], user: &str) {
        for zone in zones.iter().take(ITEMS_MAX) {
            self.zone(&zone.zone);
            zone.endpoints.iter().take(ITEMS_MAX).for_each(|name| self.word("endpoint", name));
        }
        self.word("hsm-user", user);
    }

    pub(super) fn hsm_connection(&mut self, request: &v1::ConnectHsmRequest) {
        self.hsm_login(&request.zones, &request.user);
        if request.rotate_after != 0 {
            self.detail("rotate-after", request.rotate_after);
        }
    }

    /// Adds the key digest by which later records identify the holder of a new certificate, and its
    /// expiry.
    pub(super) fn certificate(&mut self, issued: &v1::IssueCallerCertificateResponse) {
        let chain =
            pem::read_certificates(issued.certificate_chain_pem.as_bytes()).unwrap_or_default();
        if let Some(Ok(facts)) = chain.first().map(Facts::of) {
            self.detail("credential", facts.spki_sha256.map(|byte| format!("{byte:02x}")).concat());
            self.detail("serial", facts.serial);
        }
        self.detail("not-after-unix-ms", issued.not_after_unix_ms);
    }
}
