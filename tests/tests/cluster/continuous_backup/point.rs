//! `restore --until`.

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use twinkeep_client::v1;
use twinkeep_tests::Cluster;
use twinkeep_tests::backup::{Backup, FIRST_BUNDLE, LOCAL_FOLDER};

use super::{check_secret, create_token, now, objects_with, start_restored};

/// Rotates the first key, and returns a ciphertext under the new version.
async fn rotate_and_encrypt(cluster: &Cluster) -> anyhow::Result<Bytes> {
    let (app, key_id) = (cluster.client("app")?, cluster.first_key()?);
    app.rotate_key(v1::RotateKeyRequest { key_id: key_id.clone(), ..Default::default() }).await?;
    let encrypt = v1::EncryptRequest { key_id, plaintext: "lost".into(), ..Default::default() };
    Ok(app.encrypt(encrypt).await?.ciphertext)
}

/// Checks that the version is reported as lost, also after the next rotation.
async fn check_version_is_lost(cluster: &Cluster, ciphertext: &Bytes) -> anyhow::Result<()> {
    let app = cluster.client_at("app", cluster.node("a1")?)?;
    let rotate = v1::RotateKeyRequest { key_id: cluster.first_key()?, ..Default::default() };
    let primary = app.rotate_key(rotate).await?.key.and_then(|key| key.primary_version);
    ensure!(primary.as_ref().is_some_and(|version| version.number == 10_001), "{primary:?}");
    let decrypt = v1::DecryptRequest { ciphertext: ciphertext.clone(), ..Default::default() };
    let error = app.decrypt(decrypt).await.err().context("a lost version decrypts")?;
    ensure!(error.reason() == Some(v1::ErrorReason::KeyVersionLost), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_until_brings_back_an_overwritten_secret() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let backup = Backup::local(&cluster);
    backup.enable()?;
    let (token, disabled) = (create_token(&cluster, "token").await?, cluster.create_key()?);
    cluster.succeeds(
        "printf right | twinkeep secret create db
         printf kept | twinkeep secret create deleted",
    )?;
    let time = now(&cluster)?;
    let shipped = backup.until_complete()?.last_index;

    cluster.succeeds(&format!(
        "printf wrong | twinkeep secret put db
         twinkeep secret delete deleted --force
         twinkeep --as admin access revoke-token {token}
         twinkeep key disable {disabled}"
    ))?;
    let (later, ciphertext) = (cluster.create_key()?, rotate_and_encrypt(&cluster).await?);
    // Twice, so that an object follows the one that is deleted below.
    backup.until_complete()?;
    backup.until_complete()?;
    cluster.kill(cluster.nodes())?;

    for until in [time.clone(), shipped.to_string()] {
        println!("restoring until {until}");
        cluster.succeeds(&backup.restore_on_a1(&format!("{FIRST_BUNDLE} --until {until}")))?;
        let review = std::fs::read_to_string(cluster.path("a1/data/restore-review.txt"))?;
        ensure!([&later, &token, &disabled].iter().all(|id| review.contains(*id)), "{review}");
        let twinkeep = start_restored(&cluster)?;
        check_secret(&cluster, &twinkeep, "db", "right")?;
        check_secret(&cluster, &twinkeep, "deleted", "kept")?;
        cluster.fails(&format!("{twinkeep} --token-file token access whoami"), 3, "revoked")?;
        let encrypt = format!("{twinkeep} crypto encrypt --key {disabled} --base64 <<<text");
        cluster.fails(&encrypt, 4, "KEY_DISABLED")?;
        cluster.fails(&format!("{twinkeep} key describe {later}"), 4, "")?;
        cluster.succeeds(&format!("{twinkeep} --as admin access whoami"))?;
        check_version_is_lost(&cluster, &ciphertext).await?;
        cluster.kill(cluster.nodes())?;
    }

    let restore = |until: &str| backup.restore_on_a1(&format!("{FIRST_BUNDLE} --until {until}"));
    cluster.fails(&restore("2001-01-01T00:00:00Z"), 1, "before the oldest snapshot")?;
    cluster.fails(&restore(&now(&cluster)?), 1, "the backup does not reach")?;
    // A missing object after the point may have held a revocation.
    objects_with(&cluster, LOCAL_FOLDER, shipped + 1)?.iter().try_for_each(std::fs::remove_file)?;
    cluster.fails(&restore(&time), 1, "damaged or incomplete")?;
    cluster.succeeds(&format!("{} --accept-loss", restore(&time))).map(drop)
}
