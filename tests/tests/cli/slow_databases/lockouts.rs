//! Each rotation either leaves the application logging in, or is refused and changes nothing.

use std::time::Duration;

use anyhow::{Result, ensure};
use twinkeep_testkit::database::{ADMIN, ADMIN_PASSWORD, DATABASE, Database, Kind};
use twinkeep_tests::eventually;

use super::{PASSWORD, Rig, set_up};

const UPDATE: &str = "twinkeep --as admin database update rm-test --instance main";

impl Rig {
    /// Checks that a command fails with a cause, and changes no account.
    fn refuses(&self, command: &str, cause: &str) -> Result<()> {
        let before = accounts(&self.db)?;
        let ran = eventually(|| {
            let ran = self.cluster.shell(command)?;
            ensure!(!ran.err.contains("is queued"), "{ran:?}");
            Ok(ran)
        })?;
        ensure!(ran.code == 4 && ran.err.contains(cause), "`{command}`: {ran:?}");
        ensure!(accounts(&self.db)? == before, "`{command}` changed an account");
        Ok(())
    }

    /// Checks that a secret neither rotates nor can be set up again, and that it still logs in.
    fn refuses_rotation(&self, secret: &str, cause: &str) -> Result<()> {
        self.refuses(&format!("twinkeep secret rotate {secret}"), cause)?;
        ensure!(self.describe(secret)?.contains(cause));
        self.cluster.succeeds(&format!("twinkeep secret set-rotation {secret} --remove"))?;
        self.refuses(&set_up(secret, ""), cause)?;
        self.use_secret(secret, "SELECT 1").map(drop)
    }

    /// Sets up a rotation, rotates, and logs in with the new version.
    fn rotates(&self, secret: &str, options: &str) -> Result<(String, String)> {
        self.cluster.succeeds(&set_up(secret, options))?;
        self.rotate(secret, 1)?;
        self.use_secret(secret, "SELECT 1")
    }

    fn describe(&self, secret: &str) -> Result<String> {
        self.cluster.succeeds(&format!("twinkeep secret describe {secret}"))
    }

    async fn update(&self, options: &str) -> Result<()> {
        self.cluster.succeeds(&format!("{UPDATE} {options}"))?;
        self.cluster.until_caught_up().await
    }

    /// Puts a replica at the connection's address, and returns the primary.
    fn switch_to_replica(&mut self) -> Result<Database> {
        let mut replica = self.db.start_replica()?;
        self.db.swap_addresses(&mut replica)?;
        let primary = std::mem::replace(&mut self.db, replica);
        if primary.kind() == Kind::MariaDb {
            let port = primary.sql("SELECT @@port")?;
            self.db
                .sql(&format!("STOP SLAVE; CHANGE MASTER TO MASTER_PORT = {port}; START SLAVE"))?;
            primary.sql("CREATE TABLE replicated (n INT)")?;
            eventually(|| self.db.sql("SELECT n FROM replicated"))?;
        }
        Ok(primary)
    }

    fn check_hosts_agree(&self, user: &str) -> Result<()> {
        let count =
            format!("SELECT COUNT(DISTINCT Password) FROM mysql.user WHERE User = '{user}'");
        ensure!(self.db.sql(&count)? == "1", "a host of {user} has another password");
        Ok(())
    }
}

fn accounts(db: &Database) -> Result<String> {
    db.sql(match db.kind() {
        Kind::Postgres => "SELECT * FROM pg_authid ORDER BY oid",
        Kind::MariaDb => "SELECT * FROM mysql.global_priv; SELECT @@gtid_binlog_pos",
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_replica_is_refused() -> Result<()> {
    let Some(mut rig) = Rig::start(Kind::MariaDb, &[]).await? else { return Ok(()) };
    rig.db.sql(&format!("GRANT ALL ON *.* TO {ADMIN}"))?;
    rig.add_secret("one", "one", "").await?;
    rig.add_secret("two", "two", "--two-accounts").await?;
    let primary = rig.switch_to_replica()?;
    for (secret, read_only, cause) in [("one", 1, "is read-only"), ("two", 0, "is a replica")] {
        rig.db.sql(&format!("SET GLOBAL read_only = {read_only}"))?;
        rig.refuses(&format!("twinkeep secret rotate {secret} --force"), cause)?;
        rig.refuses_rotation(secret, cause)?;
        rig.refuses(UPDATE, cause)?;
        let (account, password) = rig.use_secret(secret, "SELECT 1")?;
        primary.sql_as(&account, &password, "SELECT 1")?;
    }
    twinkeep_tests::rotating::allow(&rig.cluster, &primary.address())?;
    rig.update(&format!("--address {}", primary.address())).await?;
    let replica = std::mem::replace(&mut rig.db, primary);
    let (account, password) = rig.rotates("one", "")?;
    eventually(|| replica.sql_as(&account, &password, "SELECT 1")).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_hosts_change_together_or_not_at_all() -> Result<()> {
    let Some(rig) = Rig::start(Kind::MariaDb, &[]).await? else { return Ok(()) };
    for name in ["blind", "seeing"] {
        rig.add_secret(name, name, "").await?;
        rig.db.sql(&format!(
            "GRANT ALL ON {DATABASE}.* TO {name}@'127.0.9.%' IDENTIFIED BY '{PASSWORD}'"
        ))?;
    }
    rig.db.sql("GRANT SELECT (User, Host) ON mysql.global_priv TO seeing")?;
    rig.update("--no-admin-secret").await?;
    rig.refuses_rotation("blind", "only `blind`@`%` would get the new password")?;
    rig.refuses_rotation("seeing", "`seeing`@`127.0.9.%`")?;
    rig.db.sql("DROP USER seeing@'127.0.9.%'")?;
    rig.rotates("seeing", "")?;
    rig.update("--admin-secret db/admin").await?;
    rig.rotates("blind", "")?;
    rig.check_hosts_agree("blind")
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_administrator_rotates_all_its_hosts() -> Result<()> {
    let Some(rig) = Rig::start(Kind::MariaDb, &[]).await? else { return Ok(()) };
    rig.db.sql(&format!("CREATE USER {ADMIN}@'127.0.9.%' IDENTIFIED BY '{ADMIN_PASSWORD}'"))?;
    rig.update(&format!("--account {ADMIN}")).await?;
    rig.rotates("db/admin", "")?;
    rig.check_hosts_agree(ADMIN)?;
    rig.add_plain_secret("shop", "shop").await?;
    rig.rotates("shop", "--two-accounts").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_strict_password_validation_is_found_in_advance() -> Result<()> {
    let Some(rig) = Rig::start(Kind::MariaDb, &[]).await? else { return Ok(()) };
    rig.add_secret("shop", "shop", "").await?;
    rig.db.sql("INSTALL SONAME 'simple_password_check'")?;
    rig.refuses(UPDATE, "strict_password_validation")?;
    rig.refuses_rotation("shop", "strict_password_validation")?;
    rig.db.sql("SET GLOBAL strict_password_validation = OFF")?;
    rig.rotates("shop", "").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn mariadb_password_expiry_is_named() -> Result<()> {
    let Some(rig) = Rig::start(Kind::MariaDb, &[]).await? else { return Ok(()) };
    rig.add_plain_secret("shop", "shop").await?;
    rig.db.sql("ALTER USER CURRENT_USER PASSWORD EXPIRE NEVER")?;
    rig.db.sql("SET GLOBAL default_password_lifetime = 20")?;
    rig.refuses(&set_up("shop", "--interval 30d"), "expire after 20d")?;
    rig.db.sql("ALTER USER shop PASSWORD EXPIRE INTERVAL 30 DAY")?;
    rig.refuses(&set_up("shop", "--interval 30d"), "expire after 30d")?;
    rig.rotates("shop", "--interval 25d")?;
    rig.db.sql("ALTER USER shop PASSWORD EXPIRE")?;
    rig.update("--no-admin-secret").await?;
    rig.refuses("twinkeep secret rotate shop", "the password has expired")?;
    rig.update("--admin-secret db/admin").await?;
    rig.cluster.succeeds("twinkeep secret rotate shop --force --no-wait")?;
    eventually(|| rig.use_secret("shop", "SELECT 1")).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn postgresql_standby_is_refused() -> Result<()> {
    let Some(mut rig) = Rig::start(Kind::Postgres, &[]).await? else { return Ok(()) };
    rig.add_secret("shop", "shop", "").await?;
    let _primary = rig.switch_to_replica()?;
    rig.refuses(UPDATE, "is a standby")?;
    rig.refuses_rotation("shop", "is a standby")?;
    rig.db.sql("SELECT pg_promote()")?;
    rig.rotates("shop", "").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn postgresql_17_needs_the_admin_option() -> Result<()> {
    let Some(rig) = Rig::start_with(Database::start_postgres_17, &[]).await? else { return Ok(()) };
    rig.add_secret("shop", "shop", "").await?;
    rig.db.sql(&format!("REVOKE shop FROM {ADMIN}"))?;
    let remedy = format!("GRANT shop TO {ADMIN} WITH ADMIN OPTION");
    rig.refuses(UPDATE, &remedy)?;
    rig.refuses_rotation("shop", &remedy)?;
    rig.db.sql(&remedy)?;
    rig.rotates("shop", "--two-accounts --min-interval 0s")?;
    rig.rotate("shop", 2)?;
    rig.db.sql("ALTER ROLE shop SUPERUSER")?;
    rig.refuses_rotation("shop", "must be a superuser")
}

#[tokio::test(flavor = "multi_thread")]
async fn postgresql_role_that_expires_is_refused_with_its_date() -> Result<()> {
    let Some(rig) = Rig::start(Kind::Postgres, &[]).await? else { return Ok(()) };
    let expire = |days: i32| {
        let date = rig.db.sql(&format!("SELECT current_date + {days}"))?;
        rig.db.sql(&format!("ALTER ROLE shop VALID UNTIL '{date} UTC'"))?;
        anyhow::Ok(format!("valid only until {date} 00:00:00 UTC"))
    };
    rig.add_secret("shop", "shop", "--interval 30d").await?;
    rig.refuses_rotation("shop", &expire(2)?)?;
    rig.refuses(&set_up("shop", "--interval 30d"), &expire(20)?)?;
    rig.rotates("shop", "--interval 10d")?;
    // A leaked password can still be replaced.
    expire(2)?;
    rig.rotate("shop --force", 2)?;
    rig.use_secret("shop", "SELECT 1")?;
    rig.refuses("twinkeep secret rotate shop --force", &expire(-2)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn postgresql_administrator_rotates_with_one_account() -> Result<()> {
    let Some(rig) = Rig::start(Kind::Postgres, &[]).await? else { return Ok(()) };
    rig.update(&format!("--account {ADMIN} --account {ADMIN}_clone")).await?;
    rig.refuses(&set_up("db/admin", "--two-accounts"), "with one account")?;
    rig.rotates("db/admin", "")?;
    rig.add_plain_secret("shop", "shop").await?;
    rig.rotates("shop", "--two-accounts")?;
    rig.rotate("db/admin", 2)
}

#[tokio::test(flavor = "multi_thread")]
async fn postgresql_standby_with_remote_apply_has_the_current_password() -> Result<()> {
    let Some(mut rig) = Rig::start(Kind::Postgres, &[]).await? else { return Ok(()) };
    rig.add_secret("shop", "shop", "").await?;
    let standby = rig.db.start_replica()?;
    // Longer than a database call may take, so that a retry completes the rotation.
    standby.sql("ALTER SYSTEM SET recovery_min_apply_delay = '8s'; SELECT pg_reload_conf()")?;
    rig.db.sql(
        "ALTER SYSTEM SET synchronous_commit = remote_apply;
         ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf()",
    )?;
    eventually(|| {
        ensure!(rig.db.sql("SELECT sync_state FROM pg_stat_replication")? == "sync");
        Ok(())
    })?;
    eventually(|| rig.rotate("shop", 1))?;
    let (account, password) = rig.use_secret("shop", "SELECT 1")?;
    standby.sql_as(&account, &password, "SELECT 1").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn postgresql_clone_preloads_the_same_libraries() -> Result<()> {
    let Some(rig) = Rig::start(Kind::Postgres, &[]).await? else { return Ok(()) };
    rig.add_plain_secret("shop", "shop").await?;
    rig.db.sql(&format!(
        r#"GRANT SET ON PARAMETER session_preload_libraries TO {ADMIN};
        ALTER ROLE shop SET session_preload_libraries = auto_explain, '$libdir/plpgsql';
        ALTER ROLE shop IN DATABASE postgres SET local_preload_libraries = 'a, "b''\', c"#
    ))?;
    rig.rotates("shop", "--two-accounts")?;
    let settings = |role| {
        rig.db.sql(&format!(
            "SELECT s FROM pg_db_role_setting, unnest(setconfig) s
             WHERE setrole = '{role}'::regrole AND s LIKE '%preload%' ORDER BY s"
        ))
    };
    ensure!(settings("shop")? == settings("shop_clone")?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_the_password_that_a_failover_lost() -> Result<()> {
    let Some(mut rig) = Rig::start(Kind::Postgres, &[]).await? else { return Ok(()) };
    rig.add_secret("shop", "shop", "").await?;
    let mut promoted = rig.db.start_replica()?;
    promoted.sql("SELECT pg_promote()")?;
    rig.rotate("shop", 1)?;
    rig.db.swap_addresses(&mut promoted)?;
    rig.db = promoted;
    // A new leader checks at once, but not the secrets that rotated in the last minute.
    tokio::time::sleep(Duration::from_secs(61)).await;
    let restart = || {
        for node in rig.cluster.data_nodes() {
            rig.cluster.kill([node])?;
            rig.cluster.restart_after(node, "")?;
            eventually(|| rig.cluster.encrypt_at(node, "$KEY"))?;
        }
        anyhow::Ok(())
    };
    let until_reported = |expected| {
        eventually(|| {
            let report = rig.cluster.shell("twinkeep --as admin doctor --output json")?.out;
            ensure!(report.contains("rotation-login") == expected, "{report}");
            ensure!(rig.describe("shop")?.contains("rejected the password") == expected);
            Ok(())
        })
    };
    restart()?;
    until_reported(true)?;

    // With an interval, `--resume` used to be ignored.
    let password =
        rig.cluster.succeeds("twinkeep secret exec --env P=shop#password -- printenv P")?;
    rig.db.sql(&format!("ALTER ROLE shop PASSWORD '{}'", password.trim()))?;
    eventually(|| {
        rig.cluster.succeeds("twinkeep secret set-rotation shop --resume --interval 30d")
    })?;
    restart()?;
    until_reported(false)
}

#[tokio::test(flavor = "multi_thread")]
async fn vault_client_cannot_delete_a_rotating_secret() -> Result<()> {
    let Some(rig) = Rig::start(Kind::Postgres, &["curl"]).await? else { return Ok(()) };
    rig.add_secret("shop", "shop", "").await?;
    let delete = r#". vault/env; echo "X-Vault-Token: $VAULT_TOKEN" | curl -sS --noproxy '*' -H @- \
        --cacert "$VAULT_CACERT" -w '%{http_code}' \
        -X DELETE "$VAULT_ADDR/v1/secret/metadata/shop""#;
    let response = rig.cluster.succeeds(delete)?;
    ensure!(response.contains("remove its rotation first"), "{response}");
    rig.use_secret("shop", "SELECT 1")?;
    rig.cluster.succeeds("twinkeep secret set-rotation shop --remove")?;
    ensure!(rig.cluster.succeeds(delete)? == "204");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_clone_must_reach_the_database_of_the_application() -> Result<()> {
    let Some(rig) = Rig::start(Kind::Postgres, &[]).await? else { return Ok(()) };
    rig.add_secret("shop", "shop", "--two-accounts").await?;
    rig.db.sql("CREATE DATABASE shopdb")?;
    let file = rig.db.sql("SHOW hba_file")?;
    let rules = std::fs::read_to_string(&file)?;
    std::fs::write(&file, format!("host shopdb shop_clone all reject\n{rules}"))?;
    rig.db.sql("SELECT pg_reload_conf(), pg_sleep(0.5)")?;
    for _ in 0..2 {
        eventually(|| rig.cluster.fails("twinkeep secret rotate shop", 4, "shopdb"))?;
    }
    ensure!(rig.use_secret("shop", "SELECT 1")?.0 == "shop");
    std::fs::write(&file, rules)?;
    rig.db.sql("SELECT pg_reload_conf(), pg_sleep(0.5)")?;
    eventually(|| {
        rig.cluster.succeeds("twinkeep secret rotate shop")?;
        ensure!(rig.use_secret("shop", "SELECT 1")?.0 == "shop_clone");
        Ok(())
    })
}
