//! Rotation under load, on a node that lags, without a zone, and of encrypted files.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, ensure};
use bytes::Bytes;
use twinkeep_client::{Client, Error, v1};
use twinkeep_tests::Cluster;

async fn rotate(client: &Client, key_id: &str) -> anyhow::Result<u32> {
    let rotated = client
        .rotate_key(v1::RotateKeyRequest { key_id: key_id.to_owned(), ..Default::default() })
        .await?;
    Ok(rotated.key.and_then(|key| key.primary_version).context("no version")?.number)
}

async fn encrypt(client: &Client, key_id: &str) -> Result<Bytes, Error> {
    let request = v1::EncryptRequest {
        key_id: key_id.to_owned(),
        plaintext: "kept".into(),
        ..Default::default()
    };
    Ok(client.encrypt(request).await?.ciphertext)
}

async fn decrypt(client: &Client, ciphertext: &Bytes) -> Result<Bytes, Error> {
    let request = v1::DecryptRequest { ciphertext: ciphertext.clone(), ..Default::default() };
    Ok(client.decrypt(request).await?.plaintext)
}

/// Each ciphertext is decrypted at once by another client at another node, which knows nothing of
/// the first one's state.
async fn rotate_under_load(cluster: &Cluster, rotations: u32) -> anyhow::Result<()> {
    let (key_id, done) = (&cluster.first_key()?, &AtomicBool::new(false));
    let nodes: Vec<_> = cluster.data_nodes().collect();
    let load = (0..nodes.len()).map(async |n| {
        let here = cluster.client_at("app", nodes[n])?;
        let there = cluster.client_at("app", nodes[(n + 1) % nodes.len()])?;
        let mut ciphertexts = Vec::new();
        while !done.load(Ordering::Relaxed) {
            let ciphertext = encrypt(&here, key_id).await.context("encrypt")?;
            ensure!(decrypt(&there, &ciphertext).await.context("decrypt")? == "kept");
            ciphertexts.push(ciphertext);
        }
        Ok(ciphertexts)
    });
    let admin = cluster.client("app")?;
    let rotating = async {
        for expected in 2..=rotations + 1 {
            ensure!(rotate(&admin, key_id).await? == expected);
        }
        done.store(true, Ordering::Relaxed);
        Ok(())
    };
    let (ciphertexts, ()) = tokio::try_join!(futures::future::try_join_all(load), rotating)?;

    cluster.kill(cluster.zone("a"))?;
    let b = cluster.client_in("app", "b")?.with_deadline(std::time::Duration::from_secs(20));
    ensure!(rotate(&b, key_id).await? == rotations + 2, "without zone a");
    let newest = encrypt(&b, key_id).await?;
    cluster.kill(cluster.nodes())?;
    cluster.start_all()?;
    cluster.until_caught_up().await?;
    let a1 = cluster.client_at("app", cluster.node("a1")?)?;
    let sample = ciphertexts[0].iter().step_by(ciphertexts[0].len() / 50 + 1);
    for ciphertext in sample.chain([&newest]) {
        ensure!(decrypt(&a1, ciphertext).await.context("after a restart")? == "kept");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn software_key_is_rotated_100_times_under_load_and_no_call_fails() -> anyhow::Result<()> {
    rotate_under_load(&Cluster::small().await?, 100).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_hardware_key_is_rotated_under_load_and_no_call_fails() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--backend", "hsm"]).await?;
    rotate_under_load(&cluster, twinkeep_testkit::tier::sized(5, 100)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_missed_a_rotation_does_not_call_the_ciphertext_invalid() -> anyhow::Result<()> {
    use rustix::process::{Signal, kill_process};

    let cluster = Cluster::start().await?;
    let (key_id, b2) = (cluster.first_key()?, cluster.node("b2")?);
    let (a1, lagging) =
        (cluster.client_at("app", cluster.node("a1")?)?, cluster.client_at("app", b2)?);
    let old = encrypt(&lagging, &key_id).await?;
    let mut file = Vec::new();
    lagging.encrypt_file(&key_id, &b"kept"[..], &mut file, Default::default()).await?;
    let pid = cluster.pid(b2).context("b2 exited")?;
    kill_process(pid, Signal::STOP)?;
    // Its peers drop their connections to it, so the rotation is not waiting in its sockets.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    rotate(&a1, &key_id).await?;
    let new = encrypt(&a1, &key_id).await?;
    cluster.kill(cluster.nodes().iter().filter(|node| node.name != "b2"))?;
    kill_process(pid, Signal::CONT)?;

    let refused = decrypt(&lagging, &new).await.err().context("b2 has the new version")?;
    ensure!(refused.is_retryable(), "{refused}");
    ensure!(decrypt(&lagging, &old).await? == "kept");
    // Once its lease has expired, the node must not rewrap files to the version that it believes to
    // be the newest.
    let began = std::time::Instant::now();
    let refused = loop {
        match lagging.rewrap_file(&file[..], Vec::new(), Default::default()).await {
            Err(error) => break anyhow::Error::new(error),
            Ok(_) => ensure!(began.elapsed().as_secs() < 30, "a stale node rewraps files"),
        }
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    };
    ensure!(format!("{refused:#}").contains("newest key version"), "{refused:#}");
    cluster.start_all()?;
    cluster.until_caught_up().await?;
    ensure!(decrypt(&lagging, &new).await? == "kept");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_rewrapped_whole_or_not_at_all() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(
        "mkdir docs; head -c 3M /dev/urandom >big; chmod 640 big; : >empty
         for name in big empty; do twinkeep encrypt --key $KEY --encryption-context a=1 $name -o \
         docs/$name.twinkeep; done
         head -c -1 docs/big.twinkeep >docs/cut.twinkeep; cp docs/cut.twinkeep cut; ln -s \
         docs/big.twinkeep link
         twinkeep key rotate $KEY",
    )?;
    cluster.until_caught_up().await?;
    let json = |script: &str| {
        anyhow::Ok(serde_json::from_str::<serde_json::Value>(&cluster.succeeds(script)?)?)
    };
    let versions = json("twinkeep key versions $KEY --output json")?;
    ensure!(
        versions["versions"][1]["primary"] == true && versions["versions"][0]["primary"] == false,
        "{versions}"
    );

    cluster.fails(
        "twinkeep rewrap --encryption-context a=1 docs",
        1,
        "1 of 3 files were not rewrapped",
    )?;
    cluster.succeeds(
        "cmp cut docs/cut.twinkeep; test $(ls -A docs | wc -l) = 3; test $(stat -c %a \
         docs/big.twinkeep) = 640",
    )?;
    for name in ["big", "empty"] {
        let done = json(&format!(
            "twinkeep decrypt --encryption-context a=1 docs/{name}.twinkeep --output json"
        ))?;
        ensure!(
            done["key_version_id"] == versions["versions"][1]["version_id"]
                && done["stored_name"] == name,
            "{done}"
        );
        cluster.succeeds(&format!("cmp {name} docs/{name}"))?;
    }

    let other = json("twinkeep key create --output json")?["key"]["key_id"]
        .as_str()
        .context("no key")?
        .to_owned();
    cluster.until_caught_up().await?;
    let refused =
        cluster.fails("twinkeep rewrap --encryption-context a=1 --to nope docs", 4, "--to")?;
    ensure!(!refused.err.contains("docs/"), "{refused:?}");
    cluster.fails("twinkeep rewrap -", 1, "standard input")?;
    cluster.succeeds(&format!(
        "twinkeep rewrap --encryption-context a=1 --to {other} link link; test -L link
         twinkeep decrypt --encryption-context a=1 --key {other} docs/big.twinkeep -o - | cmp - big"
    ))?;

    // A file's header counts, and not its name.
    cluster.succeeds(&format!(
        "mkdir more; echo hello | twinkeep encrypt --key $KEY -o more/hello.enc
         twinkeep rewrap --to {other} more; twinkeep decrypt --key {other} more/hello.enc
         echo hello | twinkeep encrypt --key $KEY --raw -o more/raw"
    ))?;
    cluster.fails("twinkeep rewrap more", 1, "more/raw is a raw ciphertext")?;
    cluster.fails("twinkeep decrypt more", 1, "2 of 2 files were not decrypted")?;

    // So does a message's key, for the data keys of an alias.
    cluster.succeeds(&format!("twinkeep alias create alias/own --key {other}"))?;
    let (client, none) = (cluster.client("app")?, &twinkeep_client::Context::NONE);
    let keys = |key: &str| client.data_keys(key, twinkeep_client::DataKeyOptions::default());
    let own = keys("alias/own").seal(b"own", none).await?;
    let foreign = keys(&cluster.first_key()?).seal(b"foreign", none).await?;
    cluster.succeeds(
        "next=$(twinkeep key create --output json | jq -r .key.key_id)
         twinkeep alias update alias/own --key $next",
    )?;
    ensure!(*keys("alias/own").open(&own, none).await? == b"own");
    ensure!(keys("alias/own").open(&foreign, none).await.is_err(), "another key was accepted");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rewrap_keeps_the_acl_and_inherits_none() -> anyhow::Result<()> {
    use rustix::fs::{XattrFlags, getxattr, setxattr};
    use rustix::io::Errno;
    const ACCESS: &str = "system.posix_acl_access";

    let cluster = Cluster::small().await?;
    let folder = cluster.succeeds(
        "mkdir docs; echo kept >m; for name in with without; do twinkeep encrypt --key $KEY m -o \
         docs/$name.twinkeep; done
         realpath docs",
    )?;
    let folder = std::path::Path::new(folder.trim());
    // Version 2, then tag, permissions and id of: user::rw-, user:1234:rw-, group::---, mask::rw-,
    // other::---.
    let mut acl = 2_u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in [
        (1_u8, 6_u8, u32::MAX),
        (2, 6, 1234),
        (4, 0, u32::MAX),
        (16, 6, u32::MAX),
        (32, 0, u32::MAX),
    ] {
        acl.extend([tag, 0, permissions, 0]);
        acl.extend(id.to_le_bytes());
    }
    match setxattr(folder.join("with.twinkeep"), ACCESS, &acl, XattrFlags::empty()) {
        Err(Errno::NOTSUP) => {
            eprintln!("skipped: the temporary folder's file system has no ACLs");
            return Ok(());
        }
        set => set?,
    }
    setxattr(folder, "system.posix_acl_default", &acl, XattrFlags::empty())?;

    cluster.succeeds("twinkeep rewrap docs")?;
    let mut found = [0; 256];
    let len = getxattr(folder.join("with.twinkeep"), ACCESS, &mut found[..])?;
    ensure!(found[..len] == acl);
    ensure!(
        getxattr(folder.join("without.twinkeep"), ACCESS, &mut found[..]) == Err(Errno::NODATA)
    );
    Ok(())
}
