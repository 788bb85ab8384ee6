//! Takes an agent's report of the credentials that it depends on.

use twinkeep_core::id::InstanceId;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::state::expiring::listed_from_ms;
use twinkeep_pipeline::{AdmittedCall, Handle, Proof, operation as op};
use twinkeep_proto::v1;

use super::Credentials;
use crate::maintenance::expiring::expiring_entry;

const CERTIFICATES_MAX: usize = 4;
const NAME_BYTES_MAX: usize = 128;

/// The caller, the instance and the token come from the call's credential, so a report cannot speak
/// for anyone else.
impl Handle<op::ReportAgent> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        report: &v1::ReportAgentRequest,
    ) -> Result<v1::ReportAgentResponse, CallError> {
        let count = report.certificates.len();
        check("certificates", count, CERTIFICATES_MAX, "give those that expire first")?;
        check_name("agent", &report.agent)?;
        for certificate in &report.certificates {
            check_name("certificates.name", &certificate.name)?;
        }
        let (proof, binding) = (call.credential().0, call.binding());
        let attached = &binding.attached;
        let has_no_access =
            binding.grants.is_empty() && attached.policies.is_empty() && attached.shared.is_empty();
        // An admin created each stored token, and a KMIP agent's own caller needs no access.
        if has_no_access && !matches!(proof, Proof::Token(_)) {
            return Ok(v1::ReportAgentResponse::default());
        }
        let (confined, token) = match proof {
            Proof::ShortLived(token) => (token.claims.instance(), None),
            Proof::Token(token) => (None, token.details.as_ref().map(|one| (token.id, one))),
            _ => (None, None),
        };
        let default = call.rule_default().or(attached.defaults.instances.first().copied());
        let instance = confined.or(default).unwrap_or(InstanceId::CLUSTER);
        let entry = |kind, id: &str, created_ms, expires_ms| {
            let entry = expiring_entry(kind, instance, call.caller(), &id, expires_ms);
            let entry = v1::ExpiringCredential { agent: report.agent.clone(), ..entry };
            Some((entry, listed_from_ms(created_ms, expires_ms)?))
        };
        let token = token.and_then(|(id, one)| {
            entry("agent-token", &id.to_string(), one.created_ms, one.expires_ms)
        });
        let certificates = report.certificates.iter().filter_map(|one| {
            entry("agent-certificate", &one.name, one.not_before_unix_ms, one.not_after_unix_ms)
        });
        self.caches.agent_reports.replace(
            (instance, call.caller().as_str(), &report.agent),
            certificates.chain(token).collect(),
            self.ports.clock.elapsed(),
        );
        Ok(v1::ReportAgentResponse::default())
    }
}

fn check_name(field: &'static str, name: &str) -> Result<(), Invalid> {
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control) {
        return Ok(());
    }
    let problem = format!("give 1 to {NAME_BYTES_MAX} bytes without control characters");
    Err(Invalid::Text { field, problem })
}
