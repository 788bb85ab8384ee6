//! Debian's PostgreSQL and MariaDB. Their own clients check the results.

use std::time::Duration;

use anyhow::Result;
use twinkeep_database::{Check, Engine, Error, IDLE_MAX, Server};
use twinkeep_testkit::database::{ADMIN, ADMIN_PASSWORD, DATABASE, Database, Kind};

use crate::{assert_fails, login, server};

#[tokio::test]
async fn postgresql() -> Result<()> {
    let Some((mut db, server)) = start(Kind::Postgres, Engine::Postgres).await? else {
        return Ok(());
    };
    db.sql(
        "ALTER ROLE app SET search_path = \"a;'b\", public; ALTER ROLE app IN DATABASE shop SET \
         work_mem = '7MB'",
    )?;
    let mut admin = server.connect(login(ADMIN, ADMIN_PASSWORD)).await?;
    admin.create_account(login("copy", "hidden"), "app").await?;
    db.create_account("unrelated", "hidden")?;
    assert_fails(admin.create_account(login("unrelated", "hidden"), "app").await, "not a member");
    assert_eq!(
        db.sql_as("copy", "hidden", "SHOW search_path; SHOW work_mem")?,
        "\"a;'b\", public\n7MB"
    );
    common_checks(&mut db, &server).await
}

#[tokio::test]
async fn mariadb() -> Result<()> {
    let Some((mut db, server)) = start(Kind::MariaDb, Engine::MariaDb).await? else {
        return Ok(());
    };
    db.sql(
        "CREATE TABLE items (n INT); GRANT SELECT (n) ON items TO app@'10.%' IDENTIFIED BY \
         'hidden';
         ALTER USER app REQUIRE SSL WITH MAX_USER_CONNECTIONS 9; GRANT SELECT ON other.* TO app;
         CREATE ROLE r; GRANT r TO keeper WITH ADMIN OPTION; GRANT r TO app; SET DEFAULT ROLE r \
         FOR app;
         SET GLOBAL sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES'",
    )?;
    let copy = async || {
        let mut admin = server.connect(login(ADMIN, ADMIN_PASSWORD)).await?;
        admin.create_account(login("copy", "hidden-draft"), "app").await?;
        admin.set_password(login("copy", "hidden")).await
    };
    for restriction in [
        "ACCOUNT LOCK",
        "IDENTIFIED VIA unix_socket",
        "IDENTIFIED VIA unix_socket OR mysql_native_password",
    ] {
        db.sql(&format!("CREATE USER app@localhost {restriction}"))?;
        assert_fails(copy().await, "`app`@`localhost` must be unlocked");
        db.sql("DROP USER app@localhost")?;
    }
    assert_fails(copy().await, "WITH GRANT OPTION");
    assert_eq!(db.sql("SELECT User FROM mysql.user WHERE User RLIKE 'copy|twinkeep'")?, "");
    db.sql(
        "GRANT SELECT ON other.* TO keeper WITH GRANT OPTION; GRANT UPDATE ON mysql.* TO keeper",
    )?;
    copy().await?;
    let grants = |user| -> Result<std::collections::BTreeSet<String>> {
        let lines = db.sql(&format!("SHOW GRANTS FOR {user}; SHOW GRANTS FOR {user}@'10.%'"))?;
        Ok(lines.lines().map(|line| line.replace(user, "")).collect())
    };
    assert_eq!(grants("copy")?, grants("app")?);
    db.sql("REVOKE SELECT ON other.* FROM app; GRANT INSERT (n) ON items TO app@'10.%'")?;
    copy().await?;
    assert_eq!(grants("copy")?, grants("app")?);
    db.sql(
        "REVOKE UPDATE ON mysql.* FROM keeper; DROP USER app@'10.%';
         GRANT SELECT (User, Host) ON mysql.global_priv TO PUBLIC",
    )?;
    common_checks(&mut db, &server).await
}

/// Starts a server with the account `app`, and checks that wrong settings are named.
async fn start(kind: Kind, engine: Engine) -> Result<Option<(Database, Server)>> {
    if !twinkeep_tests::in_private_network(&["openssl"])? {
        return Ok(None);
    }
    let Some(db) = Database::start(kind)? else { return Ok(None) };
    db.create_account("app", "hidden")?;
    let (address, ca, app) = (db.address(), db.ca_pem(), login("app", "hidden"));
    for (wrong, expected) in [
        (server(engine, &address, DATABASE, "")?, "unknown CA"),
        (
            server(engine, &address.replace("127.0.0.1", "localhost"), DATABASE, &ca)?,
            "not valid for name",
        ),
    ] {
        assert_fails(wrong.probe().await, expected);
        assert_fails(wrong.test_login(app).await, expected);
    }
    assert_fails(server(engine, &address, "missing", &ca)?.test_login(app).await, "missing");
    server(engine, &address, "", &ca)?.test_login(app).await?;
    let server = server(engine, &address, DATABASE, &ca)?;
    server.probe().await?;
    Ok(Some((db, server)))
}

async fn common_checks(db: &mut Database, server: &Server) -> Result<()> {
    names_are_only_names(db, server).await?;
    only_an_administrator_changes_other_accounts(server).await?;
    idle_session_loses_its_lock_and_cannot_write(server).await?;

    let mut session = server.connect(login("app", "hidden")).await?;
    session.set_password(login("app", "hidden-before-crash")).await?;
    db.stop()?;
    assert!(matches!(session.lock("app").await, Err(Error::Unavailable(_))));
    assert_fails(server.probe().await, "cannot connect");
    db.restart()?;
    db.sql_as("app", "hidden-before-crash", "SELECT 1")?;

    let log = db.log()?;
    assert!(log.contains("PASSWORD '"), "statements are not logged");
    assert!(!log.contains("hidden") && !log.contains(ADMIN_PASSWORD));
    Ok(())
}

async fn names_are_only_names(db: &Database, server: &Server) -> Result<()> {
    let names = [
        "o'brien",
        "a\"b`c",
        "back\\slash\\",
        "订单服务",
        "x\\'; DROP USER app; --",
        "APP",
        "a%@_",
        "current_user",
    ];
    for (n, first) in names.into_iter().enumerate() {
        let second = &format!("{first}2");
        db.create_account(first, "hidden")?;
        let mut admin = server.connect(login(ADMIN, ADMIN_PASSWORD)).await?;
        admin.lock(first).await?;
        admin.create_account(login(second, "hidden"), first).await?;
        admin.create_account(login(second, "hidden-ignored"), first).await?;
        admin.set_password(login(first, "hidden-1")).await?;
        admin.close().await;
        let mut own = server.connect(login(second, "hidden")).await?;
        own.set_password(login(second, "hidden-'\\密码")).await?;
        db.sql_as(second, "hidden-'\\密码", &format!("CREATE TABLE t{n} AS SELECT 7 AS n"))?;
        assert_eq!(db.sql_as(first, "hidden-1", &format!("SELECT n FROM t{n}"))?, "7");
        assert_eq!(
            server.test_login(login(first, "hidden")).await,
            Err(Error::WrongPassword(first.into()))
        );
    }
    Ok(())
}

async fn only_an_administrator_changes_other_accounts(server: &Server) -> Result<()> {
    let mut app = server.connect(login("app", "hidden")).await?;
    assert_fails(app.check(Check::Administrator).await, "the administrator account needs CREATE");
    assert!(matches!(app.set_password(login(ADMIN, "hidden")).await, Err(Error::Rejected(_))));
    let mut admin = server.connect(login(ADMIN, ADMIN_PASSWORD)).await?;
    assert_fails(admin.set_password(login("absent", "hidden")).await, "does not exist");
    assert_fails(server.test_login(login("absent", "hidden")).await, "no such account");
    Ok(admin.check(Check::Administrator).await?)
}

async fn idle_session_loses_its_lock_and_cannot_write(server: &Server) -> Result<()> {
    let connect = || server.connect(login(ADMIN, ADMIN_PASSWORD));
    connect().await?.lock("app").await?;
    let mut frozen = connect().await?;
    frozen.lock("app").await?;
    assert_eq!(connect().await?.lock("app").await, Err(Error::Locked));
    connect().await?.lock("other").await?;
    tokio::time::sleep(IDLE_MAX + Duration::from_secs(1)).await;
    connect().await?.lock("app").await?;
    assert!(frozen.set_password(login("app", "hidden-stale")).await.is_err());
    Ok(server.test_login(login("app", "hidden")).await?)
}
