//! Short-lived tokens survive a planned root rotation, and end with a restore.

use anyhow::ensure;

use super::incident::Incident;

#[tokio::test(flavor = "multi_thread")]
async fn slow_restore_ends_tokens_and_revives_no_role_or_secret_id() -> anyhow::Result<()> {
    let mut incident = Incident::on_one_node().await?;
    let login = |name| format!("a1 login --role-id {name} --secret-id-file {name} -o {name}.token");
    for name in ["kept", "deleted", "revoked", "used"] {
        let uses = if name == "used" { "--uses 1" } else { "" };
        incident.run(&format!(
            "admin access login-role put approle/{name} --role-id {name} --caller app
             admin access secret-id create approle/{name} {uses} -o {name} --output json \
             >{name}.json"
        ))?;
    }
    incident.run(&login("kept"))?;
    incident.rotate_root()?;
    ensure!(incident.signs_in("kept.token")?);

    let point = incident.until_now()?;
    incident.run(&format!(
        "{}; admin access login-role delete approle/deleted
         admin access secret-id revoke approle/revoked $(jq -r .accessor revoked.json)",
        login("used")
    ))?;
    incident.stop()?;
    incident.restore(&point)?;
    incident.resume()?;
    ensure!(!incident.signs_in("kept.token")?);
    for name in ["kept", "deleted", "revoked", "used"] {
        ensure!(incident.is_accepted(&login(name), 3)? == (name == "kept"), "{name}");
    }
    ensure!(incident.signs_in("kept.token")?);
    Ok(())
}
