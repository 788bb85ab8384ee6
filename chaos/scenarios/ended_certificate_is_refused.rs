//! A caller's certificate expires while its connections and streams to all data nodes are open.
//!
//! Guarantee: no node serves a call that is sent more than a second after the expiry, even if the
//! node lags.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::join_all;
use twinkeep_client::{Client, Error, v1};
use twinkeep_pki::{PrivateKey, pem};

use crate::load::{pinned, with_all_nodes};
use crate::plan::Node;
use crate::run::Runner;
use crate::testbed::{caller, until};

const LIFETIME: Duration = Duration::from_secs(5);
/// Certificates have a resolution of one second, and are valid through their last second.
const SLACK: Duration = Duration::from_secs(1);
/// Longest wait to reach a node after the other faults have ended.
const REFUSAL_MAX: Duration = Duration::from_secs(15);
/// Deadline of a call, and the pause between calls.
const CALL_MAX: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(100);

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let clients = runner.block_on(short_lived_clients(runner))?;
    let ends_at = Instant::now() + LIFETIME + SLACK;
    let request = v1::EncryptRequest {
        key_id: runner.steady_key(),
        plaintext: "x".into(),
        ..Default::default()
    };
    let ask_all = |runner: &Runner<'_>| {
        runner.block_on(join_all(clients.iter().map(|client| client.encrypt(request.clone()))))
    };
    let answered = |runner: &Runner<'_>| ask_all(runner).iter().flatten().count();
    until(LIFETIME, || {
        (answered(runner) > 0).then_some(()).context("the certificate was never accepted")
    })?;
    runner.begin("a certificate expires".to_owned());
    let mut late = 0;
    while !runner.is_over() {
        let has_ended = Instant::now() > ends_at;
        late += answered(runner) * usize::from(has_ended);
        runner.wait(PAUSE);
    }
    // A timeout is not a refusal: the other faults may have made every node unreachable.
    runner.until_alone();
    let refused = until(REFUSAL_MAX, || {
        ensure!(ask_all(runner).iter().any(is_refusal), "no node refused the expired certificate");
        Ok(())
    });
    runner.promise("a certificate is refused once it has expired", refused.and(verify(late)));
    Ok(())
}

fn verify(late: usize) -> anyhow::Result<()> {
    ensure!(late == 0, "{late} calls were served after its expiry");
    Ok(())
}

fn is_refusal<T>(response: &Result<T, Error>) -> bool {
    matches!(response, Err(Error::Unauthenticated(_) | Error::CertificateRefused { .. }))
}

async fn short_lived_clients(runner: &Runner<'_>) -> anyhow::Result<Vec<Client>> {
    let key = PrivateKey::generate()?;
    let request = v1::IssueCallerCertificateRequest {
        caller: "app".to_owned(),
        csr_pem: pem::certificate_request(&key.certificate_request()?),
        lifetime_s: LIFETIME.as_secs(),
        ..Default::default()
    };
    let admin = with_all_nodes(caller("admin"), runner.plan()).build()?;
    let chain = admin.issue_caller_certificate(request).await?.certificate_chain_pem;
    let client = |node| {
        let builder =
            caller("app").identity(chain.clone(), pem::danger_private_key(&key).as_bytes());
        Ok(pinned(builder, runner.plan(), node)?.with_deadline(CALL_MAX))
    };
    Node::DATA.into_iter().map(client).collect()
}
