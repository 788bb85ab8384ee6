//! The certificate that is stored with a key.

use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;
use twinkeep_core::key::KeySpec;
use twinkeep_pki::foreign::Summary;
use twinkeep_pki::pem;

use super::{href, load, spec_name};
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, done};
use crate::view::{Block, Card, Field, Form, Kind, date, row};

pub(super) async fn card(r: &Request<'_>, key: &v1::Key) -> Option<Card> {
    let has_public_key = spec_name(key.spec()).parse().is_ok_and(KeySpec::is_asymmetric)
        && !key.transit.is_some_and(|transit| transit.derived);
    if !has_public_key || key.state() != v1::KeyState::Enabled {
        return None;
    }
    let label = t!("keys-set-certificate");
    let set = r.action(label, href("certificate", key), P::SetKeyCertificate, On::Key(key));
    Some(Card::loaded(t!("keys-certificate"), chain(r, key).await).with([set]))
}

async fn chain(r: &Request<'_>, key: &v1::Key) -> Result<Vec<Block>> {
    r.require(P::GetPublicKey, On::Key(key))?;
    let key_id = key.key_id.clone();
    let request =
        v1::GetPublicKeyRequest { key_id, include_certificate: true, ..Default::default() };
    let text = r.client.get_public_key(request).await?.certificate_pem;
    let chain = pem::read_certificates(text.as_bytes()).unwrap_or_default();
    let rows =
        chain.iter().flat_map(Summary::of).map(|one| row![one.subject, date(one.not_after_ms)]);
    let table = Block::table(&[t!("keys-certificate-subject"), t!("expires")], rows);
    Ok(vec![table.or_empty(t!("keys-no-certificate"), t!("keys-certificate-summary"))])
}

pub(crate) async fn set(r: &Request<'_>) -> Result<Reply> {
    let (key, back) = load(r).await?;
    let action = async {
        let (key_id, delete) = (key.key_id.clone(), r.form.has("delete"));
        let certificate_pem = r.form.text("certificate_pem");
        if certificate_pem.is_empty() != delete {
            return Err(Problem::field("certificate_pem", t!("keys-certificate-or-delete")));
        }
        let request =
            v1::SetKeyCertificateRequest { key_id, certificate_pem, delete, ..Default::default() };
        r.client.set_key_certificate(request).await?;
        done(&back.href, t!("keys-key-saved"))
    };
    Form::new(t!("keys-set-certificate"), t!("keys-certificate-summary"), &back)
        .with([
            Field::new(Kind::Area, "certificate_pem", t!("keys-certificate"))
                .hint(t!("keys-certificate-hint")),
            Field::check("delete", t!("keys-delete-certificate"), false),
        ])
        .run(r, action)
        .await
}
