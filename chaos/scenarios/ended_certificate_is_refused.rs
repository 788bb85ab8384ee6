//! A caller's certificate ends while its connections and streams to all data nodes are open.
//!
//! Promise: no node answers a call that is sent more than a second after the end, whatever else it has heard or missed.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::join_all;
use twinkeep_client::{Client, Error, v1};
use twinkeep_pki::{PrivateKey, pem};

use crate::load::{pinned, with_all_nodes};
use crate::plan::Node;
use crate::run::Scene;
use crate::testbed::{caller, until};

const LIFETIME: Duration = Duration::from_secs(5);
/// Certificates count whole seconds, and hold through their last one.
const SLACK: Duration = Duration::from_secs(1);
/// How long it may take until some node is reached, once nothing else is wrong.
const REFUSAL_MAX: Duration = Duration::from_secs(15);
/// Time of a call, and between two.
const CALL_MAX: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(100);

pub(super) fn play(scene: &mut Scene<'_>) -> anyhow::Result<()> {
    let clients = scene.block_on(short_lived_clients(scene))?;
    let ends_at = Instant::now() + LIFETIME + SLACK;
    let request = v1::EncryptRequest {
        key_id: scene.steady_key(),
        plaintext: "x".into(),
        ..Default::default()
    };
    let ask_all = |scene: &Scene<'_>| {
        scene.block_on(join_all(clients.iter().map(|client| client.encrypt(request.clone()))))
    };
    let answered = |scene: &Scene<'_>| ask_all(scene).iter().flatten().count();
    until(LIFETIME, || (answered(scene) > 0).then_some(()).context("it was never good"))?;
    scene.begin("a certificate ends".to_owned());
    let mut late = 0;
    while !scene.is_over() {
        let has_ended = Instant::now() > ends_at;
        late += answered(scene) * usize::from(has_ended);
        scene.wait(PAUSE);
    }
    // Silence is no refusal: during the other faults, perhaps nobody was reached.
    scene.until_alone();
    let refused = until(REFUSAL_MAX, || {
        ensure!(ask_all(scene).iter().any(is_refusal), "no node has refused it");
        Ok(())
    });
    scene.promise("a certificate is refused once it has ended", refused.and(judge(late)));
    Ok(())
}

fn judge(late: usize) -> anyhow::Result<()> {
    ensure!(late == 0, "{late} calls were answered after its end");
    Ok(())
}

fn is_refusal<T>(answer: &Result<T, Error>) -> bool {
    matches!(answer, Err(Error::Unauthenticated(_) | Error::CertificateRefused { .. }))
}

async fn short_lived_clients(scene: &Scene<'_>) -> anyhow::Result<Vec<Client>> {
    let key = PrivateKey::generate()?;
    let request = v1::IssueCallerCertificateRequest {
        caller: "app".to_owned(),
        csr_pem: pem::certificate_request(&key.certificate_request()?),
        lifetime_s: LIFETIME.as_secs(),
        ..Default::default()
    };
    let admin = with_all_nodes(caller("admin"), scene.plan()).build()?;
    let chain = admin.issue_caller_certificate(request).await?.certificate_chain_pem;
    let client = |node| {
        let builder =
            caller("app").identity(chain.clone(), pem::danger_private_key(&key).as_bytes());
        Ok(pinned(builder, scene.plan(), node)?.with_deadline(CALL_MAX))
    };
    Node::DATA.into_iter().map(client).collect()
}
