//! Records, renews and revokes caller certificates.

use std::time::Duration;

use twinkeep_core::credential::{
    Credential, CredentialChange, CredentialId, CredentialRefusal, Details, Serial,
};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::Record as _;
use twinkeep_pipeline::change::{Changes, Effect};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{CERTIFICATE_LIFETIME_MAX, CSR_BYTES_MAX, check};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::{AdmittedCall, Handle, Proof, operation as op};
use twinkeep_pki::certificate::end_unix;
use twinkeep_pki::{Callers, Facts, Identity, pem, trusted_roots};
use twinkeep_proto::v1;

use super::Credentials;
use crate::handlers::convert::durability;

/// Records a certificate that an admin has issued. Returns the log index of the record.
pub(crate) async fn record_issued(
    changes: &Changes,
    call: &AdmittedCall,
    caller: &CallerName,
    facts: &Facts,
) -> Result<u64, CallError> {
    // A partitioned node would otherwise keep issuing certificates for a revoked administrator.
    changes.still_allowed(call).await?;
    let change = CredentialChange::Add(
        CredentialId::Certificate(facts.serial),
        facts.details(caller, Some(call.caller())),
    );
    let (_, reached) = changes.propose(call, None, change.into()).await?.applied()?;
    changes.caught_up(call, reached).await?;
    Ok(reached.index)
}

impl Handle<op::RenewCertificate> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RenewCertificateRequest,
    ) -> Result<v1::RenewCertificateResponse, CallError> {
        check("csr_pem", request.csr_pem.len(), CSR_BYTES_MAX, "send one request with one key")?;
        let hint = "only a caller with a certificate can renew it; a token or JWT cannot be \
                    exchanged for one";
        let facts = call
            .audit_record()
            .peer
            .certificate()
            .ok_or(Invalid::Missing { field: "the client certificate", hint })?;
        // `apply` checks the record, which a restore can lose.
        if facts.is_final {
            return Err(Refusal::from(CredentialRefusal::NotRenewable(facts.serial)).into());
        }
        let old = facts.details(call.caller(), None);
        let longest = self.renewal_lifetime(facts.serial, &old)?;
        let lifetime = match Duration::from_secs(request.lifetime_s) {
            Duration::ZERO => longest,
            lifetime if lifetime <= longest => lifetime,
            _ => {
                return Err(Invalid::OutOfRange {
                    field: "lifetime_s",
                    number: request.lifetime_s,
                    range: "a renewed certificate cannot be valid for longer than the old one was",
                }
                .into());
            }
        };
        let issued = self.ports.issuer.issue(
            &*self.changes.control().view(),
            call.caller(),
            &request.csr_pem,
            lifetime,
            false,
        )?;
        let new = (issued.facts.serial, issued.facts.details(call.caller(), Some(call.caller())));
        // A renewal in the second of the old certificate's issue gains nothing either.
        let is_futile = new.1.expires_ms <= old.expires_ms && new.1.created_ms > old.created_ms;
        let warning = "the new certificate expires no later than the old one; ask for a longer \
                       lifetime or, if the CA expires first, run `twinkeep cluster rotate-ca`";
        let (mut recorded, reached) =
            self.propose(call, CredentialChange::Renew { new, old: (facts.serial, old) }).await?;
        Ok(v1::RenewCertificateResponse {
            certificate_chain_pem: issued.certificate_chain_pem,
            certificate: recorded.pop(),
            warning: if is_futile { warning.to_owned() } else { String::new() },
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Credentials {
    /// Returns the longest lifetime of a certificate's renewal. A certificate that was capped at
    /// its CA's end counts as the first of its chain, or renewals would stay short after a CA
    /// rotation.
    fn renewal_lifetime(&self, serial: Serial, old: &Details) -> Result<Duration, CallError> {
        let cluster = self.changes.cluster()?;
        let view = self.changes.control().view();
        let recorded = |serial| {
            Credential::load(&*view, &CredentialId::Certificate(serial)).map(|found| found?.details)
        };
        let roots = trusted_roots::<Callers>(&*view, &cluster)?;
        let is_capped = roots.iter().any(|root| end_unix(root) == Ok(old.expires_ms / 1000));
        let first = match recorded(serial)?.and_then(|details| details.renewal_of) {
            Some(first) if is_capped => recorded(first)?,
            _ => None,
        };
        let Details { created_ms, expires_ms, .. } = first.as_ref().unwrap_or(old);
        Ok(Duration::from_millis(expires_ms.saturating_sub(*created_ms))
            .min(CERTIFICATE_LIFETIME_MAX))
    }
}

impl Handle<op::RevokeCertificate> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RevokeCertificateRequest,
    ) -> Result<v1::RevokeCertificateResponse, CallError> {
        check(
            "certificate_pem",
            request.certificate_pem.len(),
            CSR_BYTES_MAX,
            "send one certificate",
        )?;
        call.on_cluster()?;
        let cluster = self.changes.cluster()?.id;
        let read = |text: &str| {
            let chain =
                pem::read_certificates(text.as_bytes()).map_err(|error| error.to_string())?;
            let facts = chain.first().and_then(|first| Facts::of(first).ok());
            match facts.as_ref().map(|facts| (facts, &facts.identity)) {
                Some((facts, Identity::Caller { cluster: own, name })) if *own == cluster => {
                    Ok((facts.serial, Some(facts.details(name, None))))
                }
                _ => Err("this is no caller certificate of this cluster".to_owned()),
            }
        };
        let (serial, details) = match (request.serial.as_str(), request.certificate_pem.as_str()) {
            (serial, "") => (field::parse("serial", serial)?, None),
            ("", text) => field::parse_with("certificate_pem", text, read)?,
            _ => {
                return Err(Invalid::Both {
                    one: "serial",
                    other: "certificate_pem",
                    hint: "give one of them",
                }
                .into());
            }
        };
        if request.serial.is_empty() {
            call.audit_record().describe_change(|fields| fields.detail("named-serial", serial));
        }
        let (id, whole_chain) = (CredentialId::Certificate(serial), !request.only_this);
        if let (Proof::Certificate(own, ..), _) = call.credential() {
            // The caller's renewal may be newer than this node's state.
            self.changes.control().catch_up(call.deadline()).await?;
            let (own, view) = (CredentialId::Certificate(*own), self.changes.control().view());
            let chain = |id| {
                Credential::load(&*view, &id).map(|found| found.map_or(id, |found| found.chain()))
            };
            if own == id || (whole_chain && chain(own)? == chain(id)?) {
                return Err(CallError::OwnLockout(
                    "it revokes the certificate of this call; call with a newly issued one, or \
                     with a renewed one and only_this (--only-this)",
                ));
            }
        }
        if details.is_none() && !request.unrecorded {
            self.changes.control().catch_up(call.deadline()).await?;
            Credential::load(&*self.changes.control().view(), &id)?
                .ok_or(CallError::UnrecordedCertificate(serial))?;
        }
        let (certificates, reached) =
            self.propose(call, CredentialChange::Revoke { id, details, whole_chain }).await?;
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere_for_all_keys(call, reached).await?;
        let is_unknown = certificates.first().is_some_and(|named| named.caller.is_empty());
        let warning = "no certificate with this serial number is on record; unless it is from \
                       `twinkeep init` or from before cluster version 13, check the number";
        Ok(v1::RevokeCertificateResponse {
            certificates,
            warnings: Vec::from_iter(is_unknown.then(|| warning.to_owned())),
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}
