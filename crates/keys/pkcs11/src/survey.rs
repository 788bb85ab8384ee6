//! The first connection: logs in once, and detects the token's capabilities by trying them.
//!
//! Mechanism lists overstate support (SoftHSM lists OAEP but has it only with SHA-1), so each kind
//! of key is created and used as a session object. Only "unsupported" removes a kind from the list;
//! any other failure fails the survey, except for ECDH.

use std::sync::Arc;

use twinkeep_core::hsm::{Findings, HsmCiphertext, Offer};
use twinkeep_core::id::{KeyId, KeyVersionNumber};
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};
use twinkeep_crypto::limits::PLAINTEXT_BYTES_MAX;
use twinkeep_crypto::{Call, Error, KeyTemplate, SoftwareBackend};
use twinkeep_envelope::hsm::Suite;

use crate::backend::Pkcs11Backend;
use crate::config::Target;
use crate::fault::{Fault, Kind, NOT_OFFERED};
use crate::link::Link;
use crate::login::Credential;
use crate::quirks::Quirks;
use crate::route::{Route, no_endpoint};
use crate::seal::{fresh_id, lock, take_back, unlock};
use crate::wire::{self, Job, PROBE_TEXT};

/// Logs in at the first endpoint that shows its token, and returns what that offers. Takes a second
/// or a few.
///
/// An instance that was connected before brings its `probe`, and is refused by any other HSM
/// cluster. Without one a probe key is made, which is all that stays in the HSM.
///
/// # Errors
/// [`Error::Blocked`] for a refused password, [`Error::Unavailable`] for an HSM that does not work.
pub async fn survey(
    call: Call,
    target: &Target,
    credential: &Credential,
    probe: Option<&HsmCiphertext>,
    public: Arc<SoftwareBackend>,
) -> Result<Findings, Error> {
    let link = Arc::new(visit(target).await?);
    credential.log_in(&link).await?;
    let explore = |probe| explore(call, target, Arc::clone(&link), probe, public);
    if let Some(probe) = probe {
        return explore(verify_probe(&link, probe).await?).await;
    }
    let label = wire::label(target.instance, "probe");
    let probe = lock(&link, label.clone(), PROBE_TEXT, PROBE_TEXT).await?;
    let findings = explore(probe.clone()).await;
    if findings.is_err() {
        take_back(&link, probe.key, label).await;
    }
    findings
}

async fn explore(
    call: Call,
    target: &Target,
    link: Arc<Link>,
    probe: HsmCiphertext,
    public: Arc<SoftwareBackend>,
) -> Result<Findings, Error> {
    let rsa_bits = link.submit(&Job::RsaBitsMax).await.and_then(wire::JobOutput::number);
    let mut findings = Findings {
        token: link.token.clone(),
        bad_tag_code: bad_tag_code(&link, &probe).await?,
        probe,
        offers: candidates(&link.quirks, if_offered(rsa_bits.map_err(Error::from))?.unwrap_or(0)),
        derives: link.quirks.derives,
        data_bytes_max: link.quirks.data_bytes_max.min(PLAINTEXT_BYTES_MAX as u32),
    };
    let mut backend = Pkcs11Backend::new(target.instance, Route::Visit(link), &findings, public);
    let aes = Offer {
        spec: KeySpec::Aes256,
        usage: KeyUsage::EncryptDecrypt,
        algorithms: vec![Algorithm::SymmetricDefault],
    };
    if findings.derives && working(call, &backend, &aes).await?.is_empty() {
        (findings.derives, backend.suite) = (false, Suite::Direct);
    }
    findings.offers = tried(call, &backend, findings.offers).await?;
    Ok(findings)
}

async fn visit(target: &Target) -> Result<Link, Fault> {
    let mut first = None;
    for name in &target.endpoints {
        let mut config = target.installation.endpoint(name)?;
        config.check_domain(&target.security_domain)?;
        config.sessions = 1;
        match Link::start(&target.installation.agent, config, None).await {
            Ok(link) => return Ok(link),
            Err(fault) => {
                first.get_or_insert(Kind::Device.fault(format!("endpoint {name}: {fault}")))
            }
        };
    }
    Err(first.unwrap_or_else(no_endpoint))
}

async fn verify_probe(link: &Link, probe: &HsmCiphertext) -> Result<HsmCiphertext, Fault> {
    match unlock(link, probe, PROBE_TEXT).await {
        Ok(text) if *text == PROBE_TEXT => Ok(probe.clone()),
        Ok(_) | Err(Fault { kind: Kind::NotFound | Kind::Data, .. }) => {
            Err(Kind::Device.fault(format!(
                "the token lacks the instance's probe key {}, so it is of another HSM cluster",
                probe.key
            )))
        }
        Err(fault) => Err(fault),
    }
}

/// Returns the code for a wrong tag: one that comes twice, around a decryption that works.
async fn bad_tag_code(link: &Link, probe: &HsmCiphertext) -> Result<String, Fault> {
    let forged = async || unlock(link, probe, b"other associated data").await.err();
    let first =
        forged().await.ok_or_else(|| Kind::Device.fault("the token's GCM does not check tags"))?;
    verify_probe(link, probe).await?;
    let is_steady = forged().await.as_ref() == Some(&first);
    let code = first.text.strip_prefix("C_Decrypt ").filter(|_| is_steady);
    code.map(str::to_owned).ok_or_else(|| Kind::Device.fault(&first))
}

fn candidates(quirks: &Quirks, rsa_bits_max: u32) -> Vec<Offer> {
    let may_work = |spec: &KeySpec| {
        // It follows from AES_256, so stored findings do not name it.
        *spec != KeySpec::Aes256Gcm
            && *spec != KeySpec::Hmac224
            && !spec.is_post_quantum()
            && !quirks.lacks(spec.as_str())
            && spec.modulus_bytes().is_none_or(|bytes| 8 * bytes <= rsa_bits_max as usize)
    };
    let offer = |spec: KeySpec, usage| {
        let algorithms =
            spec.algorithms(usage).iter().filter(|algorithm| !quirks.lacks(algorithm.as_str()));
        Offer { spec, usage, algorithms: algorithms.copied().collect() }
    };
    let specs = KeySpec::ALL.iter().copied().filter(may_work);
    let offers = specs.flat_map(|spec| spec.usages().iter().map(move |usage| offer(spec, *usage)));
    offers.filter(has_default).collect()
}

/// A kind without its default algorithm would refuse every call that names none.
fn has_default(offer: &Offer) -> bool {
    offer.algorithms.first() == offer.spec.algorithms(offer.usage).first()
}

async fn tried(
    call: Call,
    backend: &Pkcs11Backend,
    candidates: Vec<Offer>,
) -> Result<Vec<Offer>, Error> {
    let is_rsa = |offer: &Offer| offer.spec.modulus_bytes().is_some();
    let mut offers: Vec<Offer> = Vec::new();
    for candidate in candidates {
        // Longer RSA keys take a device a minute, and do what the shortest does.
        let shorter = offers
            .iter()
            .find(|tried| is_rsa(&candidate) && is_rsa(tried) && tried.usage == candidate.usage);
        let algorithms = match shorter {
            Some(shorter) => shorter.algorithms.clone(),
            // Many HSMs have a policy against readable derived keys, and refuse with a code of
            // their own. That must not prevent the use of their other keys.
            None if candidate.usage == KeyUsage::KeyAgreement => {
                working(call, backend, &candidate).await.unwrap_or_else(|error| {
                    tracing::warn!(spec = %candidate.spec, %error, "the HSM failed the ECDH trial");
                    Vec::new()
                })
            }
            None => working(call, backend, &candidate).await?,
        };
        offers.push(Offer { algorithms, ..candidate });
    }
    offers.retain(has_default);
    Ok(offers)
}

async fn working(
    call: Call,
    backend: &Pkcs11Backend,
    candidate: &Offer,
) -> Result<Vec<Algorithm>, Error> {
    let Offer { spec, usage, .. } = *candidate;
    let template = KeyTemplate {
        key_id: KeyId::from_bytes([0; 16]),
        version: KeyVersionNumber::FIRST,
        version_id: fresh_id()?,
        spec,
        usage,
    };
    let mut working = Vec::new();
    let Some(key) = if_offered(backend.make(call, &template).await)? else { return Ok(working) };
    for algorithm in candidate.algorithms.iter().copied() {
        working.extend(
            if_offered(backend.compute_check_value(call, &key, algorithm).await)?
                .map(|_| algorithm),
        );
    }
    Ok(working)
}

fn if_offered<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::InvalidInput(refused)) if refused == NOT_OFFERED => Ok(None),
        result => result.map(Some),
    }
}
