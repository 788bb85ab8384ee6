//! Encrypt by alias and over the JSON API, each compared with unary gRPC by key id.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use twinkeep_client::v1;
use twinkeep_report::Target;

use super::requests::{self, ENCRYPT};
use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::wire::frame;
use crate::subject::Subject;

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

    let body = serde_json::json!({
        "keyId": key_id,
        "plaintext": STANDARD.encode(&request.plaintext),
        "plaintextCrc32c": request.plaintext_crc32c,
    });
    let mut json =
        Subject { call: Call::same("/v1/Encrypt", body.to_string().into()), ..by_id.clone() };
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
