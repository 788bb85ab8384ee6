//! Checks the request of SetKeyCertificate.

use twinkeep_core::lifecycle::LifecycleEdit;
use twinkeep_pipeline::AdmittedCall;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pki::foreign::Summary;
use twinkeep_pki::pem;
use twinkeep_proto::v1;

const FIELD: &str = "certificate_pem";
const BYTES_MAX: usize = 32 << 10;

pub(super) fn edit(
    call: &AdmittedCall,
    request: &v1::SetKeyCertificateRequest,
) -> Result<LifecycleEdit, CallError> {
    let invalid = |problem: String| CallError::from(Invalid::Text { field: FIELD, problem });
    let authorized = call.on_key(field::key("key_id", &request.key_id)?)?;
    let (key, text) = (authorized.resource(), &request.certificate_pem);
    if text.is_empty() != request.delete {
        return Err(invalid("give either a certificate or `delete`".to_owned()));
    }
    if request.delete {
        return Ok(LifecycleEdit::SetCertificate(None));
    }
    check(FIELD, text.len(), BYTES_MAX, "give only the key's certificate and its issuers")?;
    let chain = pem::read_certificates(text.as_bytes()).map_err(|why| invalid(why.to_string()))?;
    let summaries: Result<Vec<_>, _> = chain.iter().map(Summary::of).collect();
    let summaries = summaries.map_err(|why| invalid(why.to_string()))?;
    if key.lifecycle.transit.is_some_and(|transit| transit.derived) {
        return Err(invalid(format!("{} is derived, so it has no single public key", key.id)));
    }
    let certified = summaries.into_iter().next().map(|first| first.public_key);
    let versions = call.records().versions(key.id)?;
    let Some(version) = versions.iter().rfind(|version| version.public_key == certified) else {
        return Err(invalid(format!(
            "the first certificate is not for {}; put the key's own certificate before its issuers",
            key.id
        )));
    };
    // Encoded again, so that nothing else in the text is stored, such as a private key.
    Ok(LifecycleEdit::SetCertificate(Some((version.number, pem::certificates(&chain)))))
}
