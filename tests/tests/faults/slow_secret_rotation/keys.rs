//! The leader encrypts new passwords itself, so each kind of key is tested.

use anyhow::{Result, ensure};
use twinkeep_testkit::database::{Database, Kind};
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::rotating::{FIRST_PASSWORD, allow};
use twinkeep_tests::{Cluster, eventually, in_private_network};

#[tokio::test(flavor = "multi_thread")]
async fn rotation_works_with_every_backend_and_after_a_root_key_rotation() -> Result<()> {
    if !in_private_network(&["jq", "softhsm2-util"])? {
        return Ok(());
    }
    let Some(database) = Database::start(Kind::Postgres)? else { return Ok(()) };
    let (address, ca) = (database.address(), database.ca_file().display().to_string());
    for backend in ["software", "hsm", "external"] {
        let cluster = Cluster::start_with(&["--topology", "1+1+1", "--backend", backend]).await?;
        let db = format!("db --instance {}", cluster.first_instance()?);
        database.create_account(backend, FIRST_PASSWORD)?;
        allow(&cluster, &address)?;
        cluster.succeeds(&format!(
            r#"twinkeep --as admin database create {db} --engine postgresql --address {address} \
                   --ca-file {ca} --account {backend}
               printf '{{"username": "{backend}", "password": "{FIRST_PASSWORD}"}}' |
                   twinkeep secret create {db} --key $KEY
               twinkeep secret set-rotation {db} --connection db
               twinkeep secret rotate {db}"#
        ))?;
        if backend == "software" {
            Ceremony::rotate_root(&cluster, "ceremony").complete()?;
        }
        eventually(|| cluster.succeeds(&format!("twinkeep secret rotate {db} --version-id last")))?;
        let password = cluster.succeeds(&format!("twinkeep secret get {db} | jq -j .password"))?;
        ensure!(password != FIRST_PASSWORD);
        database.sql_as(backend, &password, "SELECT 1")?;
    }
    Ok(())
}
