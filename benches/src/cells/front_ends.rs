//! Encrypt by alias, as JSON, and over HTTP/1.1, each compared with unary gRPC by key id.

use anyhow::Context as _;
use twinkeep_client::v1;
use twinkeep_report::Target;

use super::requests::{self, ENCRYPT};
use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::wire::frame;
use crate::servers::cluster::APP;
use crate::servers::{Server, vault};
use crate::subject::{Load, Subject};

const ALIAS: &str = "alias/bench";

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let by_id = gate_pair(bench).await?.ours;
    let key_id = bench.nodes.cluster().first_key()?;
    let alias = v1::CreateAliasRequest {
        alias: ALIAS.to_owned(),
        key_id: key_id.clone(),
        ..Default::default()
    };
    bench.nodes.client(&bench.follower)?.create_alias(alias).await?;
    let request = requests::encrypt(ALIAS, 1024);
    let by_alias = Subject { call: Call::same(ENCRYPT, frame(&request)), ..by_id.clone() };

    let mut json = Subject { call: requests::encrypt_json(&key_id), ..by_id.clone() };
    json.server.address = bench.follower.https_address.context("the node has no HTTPS listener")?;

    let [by_id, by_alias, json] = bench
        .compare("Encrypt 1 KiB by id, by alias, as JSON", Effort::Gate, [&by_id, &by_alias, &json])
        .await?;
    bench.report.add(
        "Encrypt by alias, to by id",
        by_alias.rate / by_id.rate,
        "×",
        Target::AtLeast(0.95),
    );
    bench.report.add(
        "Encrypt as JSON, to unary gRPC",
        json.rate / by_id.rate,
        "×",
        Target::AtLeast(0.6),
    );
    Ok(())
}

/// Encrypt of 1 KiB on 64 HTTP/1.1 connections, through each front end.
pub(super) async fn http1(bench: &mut Bench) -> anyhow::Result<()> {
    let load = Load::Http1(64);
    let json = requests::encrypt_json(&bench.nodes.cluster().first_key()?);
    let json = Subject::alone(bench.nodes.with_token(&bench.follower, APP).await?, json, load);
    let transit = super::vault::node(&bench.nodes, &bench.follower).await?;
    let transit = Subject::alone(transit, vault::encrypt(1024), load);
    let others = [
        ("JSON", json),
        ("Vault", transit),
        ("AWS", super::aws::subject(&bench.nodes, &bench.follower).await?),
        ("OpenAPI", super::alibaba_openapi::subject(bench).await?),
        ("instance API", super::instance_api::subject(bench, "bench-http1").await?),
    ]
    .map(|(name, other)| Subject { server: Server { name, ..other.server }, load, ..other });
    let ([a, b, c, d, e], grpc) = (&others, gate_pair(bench).await?.ours);
    let [grpc, measured @ ..] =
        bench.compare("Encrypt over HTTP/1.1", Effort::Gate, [&grpc, a, b, c, d, e]).await?;
    for (Subject { server: Server { name, .. }, .. }, measured) in others.iter().zip(measured) {
        let target = if *name == "JSON" { Target::AtLeast(0.7) } else { Target::None };
        let title = format!("{name} Encrypt over HTTP/1.1");
        bench.report.add(format!("{title}, to unary gRPC"), measured.rate / grpc.rate, "×", target);
        bench.show(title, measured.rate, "/s");
    }
    Ok(())
}
