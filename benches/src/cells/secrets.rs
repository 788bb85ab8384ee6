//! GetSecretValue beside Decrypt, memory with many secrets, and Encrypt under 100 statements or
//! with a JWT beside a role.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use twinkeep_client::v1;
use twinkeep_report::Target;

use super::callers;
use super::requests::{self, DECRYPT, ENCRYPT};
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::wire::frame;
use crate::servers::cluster::{APP, ask};
use crate::subject::{Load, Subject};
use crate::system::cores;
use crate::system::process::resident_bytes;

const GET_SECRET_VALUE: &str = "/twinkeep.v1.SecretService/GetSecretValue";
const LOAD: Load = Load::Unary(64);
const VALUE_BYTES: usize = 32;

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let nodes = bench.start_second_cluster()?;
    let (cluster, count) = (nodes.cluster(), if bench.is_quick() { 200 } else { 100_000 });
    let client = cluster.client(APP)?.with_deadline(std::time::Duration::from_secs(60));
    let create = |number| {
        client.create_secret(v1::CreateSecretRequest {
            name: format!("app/{number}"),
            value: vec![7; VALUE_BYTES].into(),
            ..Default::default()
        })
    };
    nodes.pin(&[cores::SERVER, cores::LOAD])?;
    create(0).await?;
    stream::iter(1..count).map(create).buffer_unordered(128).try_for_each(async |_| Ok(())).await?;
    callers::with_role(cluster, "by-role")?;
    callers::with_policy(cluster, "by-policy", 100)?;
    let jwt = callers::jwt(cluster, "by-role")?;
    cluster.until_caught_up().await?;
    nodes.pin(&[cores::LOAD])?;

    let (_, follower) = nodes.leader_and_follower().await?;
    let (app, key) = (nodes.server(&follower, APP)?, cluster.first_key()?);
    cores::pin(app.process, &[cores::SERVER])?;
    let sealed: v1::EncryptResponse =
        ask(&app, ENCRYPT, &requests::encrypt(&key, VALUE_BYTES)).await?;
    let decrypt = Subject::alone(
        app.clone(),
        Call::same(DECRYPT, frame(&requests::decrypt(sealed.ciphertext))),
        LOAD,
    );
    let get = |among: usize| {
        let frames = (0..among).map(|number| {
            frame(&v1::GetSecretValueRequest {
                name: format!("app/{}", number * 7919 % count),
                ..Default::default()
            })
        });
        Subject::alone(
            app.clone(),
            Call { method: GET_SECRET_VALUE, frames: frames.collect(), refusal: None, heads: None },
            LOAD,
        )
    };
    let each = get(count);
    let read = app.connect(1).await?[0].prepare(GET_SECRET_VALUE)?;
    let first_reads = stream::iter(&each.call.frames).map(|frame| read.call(frame.clone()));
    first_reads.buffer_unordered(64).try_for_each(async |_| Ok(())).await?;
    let [decrypt, one, all] =
        bench.compare("Decrypt, GetSecretValue", Effort::Gate, [&decrypt, &get(1), &each]).await?;
    bench.report.add(
        "reading one secret, to Decrypt",
        one.rate / decrypt.rate,
        "×",
        Target::AtLeast(0.7),
    );
    bench.report.add(
        format!("reading {count} secrets in turn, to Decrypt"),
        all.rate / decrypt.rate,
        "×",
        Target::AtLeast(0.7),
    );
    bench.report.add(
        format!("memory of a node with {count} secrets"),
        resident_bytes(app.process)? as f64 / f64::from(1 << 20),
        "MiB",
        Target::AtMost(256.0),
    );

    let encrypt = |server| {
        Subject::alone(server, Call::same(ENCRYPT, frame(&requests::encrypt(&key, 1024))), LOAD)
    };
    let subjects = [
        encrypt(nodes.server(&follower, "by-role")?),
        encrypt(nodes.server(&follower, "by-policy")?),
        encrypt(nodes.grpc_with_bearer(&follower, &jwt)?),
    ];
    let [role, policy, jwt] =
        bench.compare("role, policy, JWT", Effort::Gate, subjects.each_ref()).await?;
    for (what, measured, target) in [("100 policy statements", policy, 1.1), ("a JWT", jwt, 1.15)] {
        bench.report.add(
            format!("processor time of Encrypt with {what}, to a role and certificate"),
            measured.server_us / role.server_us,
            "×",
            Target::AtMost(target),
        );
    }
    Ok(())
}
