//! Invalid settings, and servers that are not what the settings say.

use std::sync::Arc;

use anyhow::Result;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use twinkeep_database::Engine::{MariaDb, Postgres};
use twinkeep_database::Server;

use crate::{assert_fails, login, server};

#[test]
fn invalid_settings_are_named() {
    let new = |address, database, ca| Server::new(Arc::default(), Postgres, address, database, ca);
    for address in ["", "db", "db:", "db:70000", "::1:5432", "postgres://db:5432", "a@db:5432"] {
        assert_fails(new(address, "", ""), "HOST:PORT");
    }
    assert_fails(new("[::1]:5432", "shop\0user", ""), "database name");
    assert_fails(new("db:5432", "", "not PEM"), "CA certificates");
}

#[test]
fn names_that_a_server_would_alter_are_rejected() {
    assert_eq!(Postgres.check_account(&"表".repeat(21)), Ok(()));
    assert_fails(Postgres.check_account(&"表".repeat(22)), "63 bytes");
    for name in ["", "root\0x", "root ", "'root'", "root🔑", &"a".repeat(129)] {
        assert_fails(MariaDb.check_account(name), "an account name must not");
    }
}

#[tokio::test]
async fn unlisted_address_is_not_dialed() -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?.into_std()?;
    for engine in [Postgres, MariaDb] {
        let server =
            Server::new(Arc::default(), engine, &listener.local_addr()?.to_string(), "", "")?;
        assert_fails(server.probe().await, "allow-list");
        assert_fails(server.test_login(login("app", "password")).await, "allow-list");
    }
    assert!(listener.accept().is_err());
    Ok(())
}

#[tokio::test]
async fn no_login_is_sent_without_tls() -> Result<()> {
    let greeting_without_tls = [&[45, 0, 0, 0, 10][..], &[0; 44]].concat();
    let mysql = [&b"\x32\0\0\0\x0a8.4.3\0"[..], &[0xff; 43]].concat();
    for (engine, response, expected) in [
        (Postgres, &b"N"[..], "does not offer TLS"),
        (Postgres, b"H", "not valid for PostgreSQL"),
        (MariaDb, &greeting_without_tls, "does not offer TLS"),
        (MariaDb, b"\xff\xff\xff\0", "not valid for MariaDB"),
        (MariaDb, b"\x07\0\0\0\xff\x10\x04full", "MariaDB error 1040: full"),
        (MariaDb, &mysql, "MySQL is not supported"),
        (MariaDb, b"", "did not respond within 5s"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let server = server(engine, &listener.local_addr()?.to_string(), "", "")?;
        let respond = async {
            let (mut stream, _) = listener.accept().await?;
            stream.write_all(response).await?;
            stream.read_to_end(&mut Vec::new()).await
        };
        let (result, received) = tokio::join!(server.test_login(login("app", "password")), respond);
        assert_fails(result, expected);
        assert!(received? <= 8, "only PostgreSQL's SSLRequest may be sent");
    }
    Ok(())
}
