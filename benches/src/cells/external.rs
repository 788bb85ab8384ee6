//! Encrypt with an external key, beside direct requests to its proxy. The proxy only waits 5 ms and
//! inverts the bytes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use rustix::process::Signal;
use serde_json::json;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use twinkeep_outbound::Limits;
use twinkeep_report::Target;
use twinkeep_tests::eventually;
use twinkeep_xks::messages::{self, EncryptRequest, EncryptResponse, bytes_of};

use super::requests;
use crate::bench::Bench;
use crate::system::cores;

const DELAY: Duration = Duration::from_millis(5);
const IN_FLIGHT: usize = 8;

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth();
    let tls = tls.with_single_cert(
        vec![identity.cert.der().clone()],
        identity.signing_key.serialize_der().try_into().map_err(anyhow::Error::msg)?,
    )?;
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    let (address, (_stop, stopped)) =
        (listener.local_addr()?, tokio::sync::oneshot::channel::<()>());
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::spawn(move || {
        runtime.spawn(serve(listener, Arc::new(tls).into()));
        runtime.block_on(stopped)
    });

    let cluster = bench.nodes.cluster().start_beside()?;
    let fingerprint = twinkeep_xks::fingerprints(&identity.cert.pem())[0];
    cluster.succeeds(&format!(
        r#"sed -i '/^\[outbound\]/a allow = ["{address}"]' [ab]?/twinkeepd.toml
           twinkeep --as admin instance create ext --type EXTERNAL"#
    ))?;
    ["a", "b"].into_iter().try_for_each(|zone| cluster.signal(zone, Signal::HUP))?;
    let connect = format!(
        "echo {0}{0} | twinkeep --as admin instance external connect ext --domain {address} \
         --fingerprint {fingerprint} --access-key-id {0} --proxy-timeout 5000ms",
        "A".repeat(24)
    );
    eventually(|| {
        cluster.succeeds(&format!(
            "for node in [ab]?; do grep -q 'allow-list was reloaded' $node/messages.log; done; \
             {connect}"
        ))
    })?;
    let key = cluster.succeeds(
        "twinkeep key create --instance ext --external-key-id one | awk 'NR == 1 { printf $2 }'",
    )?;
    cluster.until_caught_up().await?;

    let node = cluster.node("a1")?;
    cores::pin(cluster.pid(node).context("the node is not running")?, &[cores::SERVER])?;
    let client = cluster.client_at("app", node)?;
    let http =
        twinkeep_outbound::Client::new(None, twinkeep_outbound::trusting(&identity.cert.pem())?);
    let body = json!({
        "requestMetadata": {"kmsOperation": "Encrypt", "kmsRequestId": "1"},
        "plaintext": "A".repeat(44),
        "encryptionAlgorithm": "AES_GCM",
    });
    let (url, body) =
        (format!("https://{address}/kms/xks/v1/keys/one/encrypt"), Bytes::from(body.to_string()));
    let direct = async || {
        let response = http
            .send(
                Request::post(&url).body(body.clone())?,
                Limits { time: Duration::from_secs(5), response_bytes: 4096 },
            )
            .await?;
        ensure!(response.status().is_success());
        Ok(())
    };
    let through = async || Ok(client.encrypt(requests::encrypt(&key, 1024)).await.map(drop)?);
    let (rounds, time) = if bench.is_quick() {
        (1, Duration::from_millis(100))
    } else {
        (5, Duration::from_secs(2))
    };
    let (mut of_direct, mut of_through) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        of_direct.extend(latencies(time, &direct).await?);
        of_through.extend(latencies(time, &through).await?);
    }
    let (direct_ms, through_ms) = (median_ms(&mut of_direct)?, median_ms(&mut of_through)?);
    bench.report.add(
        "Encrypt with an external key, to its proxy",
        of_through.len() as f64 / of_direct.len() as f64,
        "×",
        Target::AtLeast(0.9),
    );
    bench.report.add(
        "time added to the proxy's, median",
        through_ms - direct_ms,
        "ms",
        Target::AtMost(1.0),
    );
    bench.show("the proxy's own time, median", direct_ms, "ms");
    Ok(())
}

/// Returns the time of each call of a closed loop.
async fn latencies(
    time: Duration,
    call: &impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<Vec<Duration>> {
    let end = Instant::now() + time;
    let caller = async || {
        let mut all = Vec::new();
        while Instant::now() < end {
            let began = Instant::now();
            call().await?;
            all.push(began.elapsed());
        }
        anyhow::Ok(all)
    };
    Ok(try_join_all((0..IN_FLIGHT).map(|_| caller())).await?.concat())
}

fn median_ms(times: &mut [Duration]) -> anyhow::Result<f64> {
    times.sort_unstable();
    Ok(times.get(times.len() / 2).context("no call was made")?.as_secs_f64() * 1000.0)
}

async fn serve(listener: std::net::TcpListener, tls: TlsAcceptor) -> anyhow::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        let (stream, tls) = (listener.accept().await?.0, tls.clone());
        stream.set_nodelay(true)?;
        tokio::spawn(async move {
            let io = TokioIo::new(tls.accept(stream).await?);
            anyhow::Ok(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(io, hyper::service::service_fn(respond))
                    .await?,
            )
        });
    }
}

async fn respond(request: Request<Incoming>) -> anyhow::Result<Response<Full<Bytes>>> {
    let body = request.into_body().collect().await?.to_bytes();
    tokio::time::sleep(DELAY).await;
    let response = match messages::parse::<EncryptRequest>(&body) {
        Ok(request) => {
            let mut response = EncryptResponse {
                ciphertext: request.plaintext.0.iter().map(|byte| !byte).collect::<Vec<_>>()[..]
                    .into(),
                initialization_vector: [0; 12][..].into(),
                authentication_tag: [0; 16][..].into(),
                ciphertext_metadata: None,
                ciphertext_data_integrity_value: None,
            };
            response.ciphertext_data_integrity_value = Some(
                response.integrity_value(bytes_of(request.additional_authenticated_data.as_ref())),
            );
            serde_json::to_vec(&response)?
        }
        // Serves as health and as key metadata.
        Err(_) => serde_json::to_vec(&json!({
            "keySpec": "AES_256", "keyUsage": messages::USAGES, "keyStatus": "ENABLED",
            "xksProxyFleetSize": 1, "xksProxyVendor": "", "xksProxyModel": "", "ekmVendor": "",
            "ekmFleetDetails": [{"id": "", "model": "", "healthStatus": "ACTIVE"}],
        }))?,
    };
    Ok(Response::new(Full::new(response.into())))
}
