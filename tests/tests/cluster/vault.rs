//! Vault's API, called by unmodified clients. The checks are in `tests/python/vault`.

use anyhow::ensure;
use twinkeep_tests::{Cluster, in_private_network, seed, tools};

const SUITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/vault");
const PROVIDER: &str =
    "terraform-provider-vault/plugins/registry.terraform.io/hashicorp/vault/*/*/*";

/// Runs the suite against a new cluster. `programs` are paths in the tools' directory.
async fn run(arguments: &str, programs: &[&str]) -> anyhow::Result<()> {
    let tools = tools()?;
    let path = |program: &str| tools.join(program).display().to_string();
    let python = path("hvac/bin/python");
    let needed: Vec<_> = programs.iter().copied().map(path).chain([python.clone()]).collect();
    if !in_private_network(&needed.iter().map(String::as_str).collect::<Vec<_>>())? {
        return Ok(());
    }
    let cluster = Cluster::small_with(&["--sdk-credentials"]).await?;
    let ran =
        cluster.shell(&format!("unset ${{!VAULT_*}}; '{python}' -B '{SUITE}' {arguments}"))?;
    print!("{}", ran.out);
    ensure!(ran.code == 0, "{}", ran.err);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn hvac_uses_transit_and_kv() -> anyhow::Result<()> {
    run("clients.dev_credentials transit kv kv1 logins", &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_migrated_applications_outlast_three_token_lifetimes_and_a_zone() -> anyhow::Result<()>
{
    run("switch", &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_vault_agent_renews_its_token() -> anyhow::Result<()> {
    run("automation.agent", &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_ansible_and_terraform_work_with_default_settings() -> anyhow::Result<()> {
    run(
        "automation.ansible automation.terraform",
        &["ansible/bin/ansible-playbook", "bin/tofu", PROVIDER],
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_random_requests_get_the_same_responses_as_from_vault() -> anyhow::Result<()> {
    run(&format!("--differential {} transit kv kv1", seed()), &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_migrated_data_is_readable_without_vault_and_one_zone() -> anyhow::Result<()> {
    run("migration", &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_migration_copies_or_names_unusual_data() -> anyhow::Result<()> {
    run("migration_losses migration_tls", &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_migration_copies_or_reports_random_changes() -> anyhow::Result<()> {
    run(&format!("--differential {} migration_changes", seed()), &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_migration_keeps_or_names_what_would_expire() -> anyhow::Result<()> {
    run("migration_expiry", &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_migration_reports_problems_and_resumes() -> anyhow::Result<()> {
    run("migration_problems", &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_vault_cli_transit_seal_sops_and_cosign_work() -> anyhow::Result<()> {
    run("clients", &["bin/vault", "bin/sops", "bin/cosign"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_mariadb_reads_its_tables_after_a_restart_and_a_key_rotation() -> anyhow::Result<()> {
    run("mariadb", &["bin/vault", "mariadb/usr/sbin/mariadbd"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_migrated_policies_decide_as_in_vault() -> anyhow::Result<()> {
    run(&format!("--differential {} policies", seed()), &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_migration_copies_login_roles_and_follows_their_changes() -> anyhow::Result<()> {
    run("roles", &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_migration_never_widens_access_of_openbao() -> anyhow::Result<()> {
    run("openbao", &["bin/vault"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_vault_cli_upgrades_a_mount_and_reads_capabilities() -> anyhow::Result<()> {
    run("commands", &["bin/vault"]).await
}
