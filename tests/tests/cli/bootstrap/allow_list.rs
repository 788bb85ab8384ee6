//! Entries of the allow-list that the cluster uses.

use std::process::{Child, Command, Stdio};

use anyhow::ensure;
use twinkeep_tests::{eventually, in_private_network};

use super::Workstation;
use super::grow::{ADMIN, APPLY, doctor, one_node};
use super::resume::BOOTSTRAP;

const CREATE_KEYS: &str = r#"
openssl req -x509 -newkey rsa:2048 -nodes -keyout idp.key -out idp.pem -subj /CN=idp \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
modulus=$(openssl rsa -in idp.key -noout -modulus | cut -d= -f2 | basenc -d --base16 |
    basenc -w0 --base64url | tr -d =)
printf '{"keys": [{"kty": "RSA", "kid": "1", "e": "AQAB", "n": "%s"}]}' "$modulus" >keys"#;

/// Serves a JWT key set at `https://127.0.0.1:8443/keys` until it is dropped.
struct KeyServer(Child);

impl KeyServer {
    fn start(shell: &Workstation) -> anyhow::Result<Self> {
        shell.succeeds(CREATE_KEYS)?;
        let mut server = Command::new("openssl");
        server.args("s_server -WWW -accept 127.0.0.1:8443 -cert idp.pem -key idp.key".split(' '));
        server.current_dir(shell.path("")).stdin(Stdio::null()).stdout(Stdio::null());
        Ok(Self(server.stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for KeyServer {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// An entry that was added on the host used to be dropped by the next edit of the cluster file's
/// list, and new nodes never got it. Sign-in then failed after a restart, and doctor said nothing.
#[test]
fn jwt_issuer_stays_allowed_on_every_node_and_doctor_checks_it() -> anyhow::Result<()> {
    if !in_private_network(&["flock", "mount", "openssl", "basenc"])? {
        return Ok(());
    }
    let hosts = one_node("sed -i '1a data-config.outbound.allow = []' prod.toml")?;
    let (shell, server) = (&hosts.0, KeyServer::start(&hosts.0)?);
    let set_on_host = |list: &str| {
        shell.succeeds(&format!(
            "sed -i 's/^allow = .*/allow = [{list}]/' Ann*/a1/twinkeepd.toml
            node-service reload a1"
        ))
    };
    let doctor_finds = |phrase: &str| {
        eventually(|| {
            let found = shell.run(&format!("{ADMIN} doctor"))?.1;
            ensure!(found.contains(phrase), "{found}");
            Ok(())
        })
    };
    set_on_host(r#""127.0.0.1:8443""#)?;
    eventually(|| {
        shell.succeeds(&format!(
            "{ADMIN} access put-jwt-issuer ci --issuer https://ci.invalid --audience twinkeep \
             --jwks-url https://127.0.0.1:8443/keys --ca-file idp.pem --claim sub=ci --caller ci"
        ))
    })?;

    shell.succeeds(
        r#"echo 'a2 = { zone = "a", address = "127.0.1.12", learner = true }' >>prod.toml"#,
    )?;
    // Bootstrap calls as an operator, who may not list issuers.
    shell.exits(BOOTSTRAP, 1, &["new node a2", "JWT issuer #1 at 127.0.0.1:8443"])?;
    shell.succeeds(r#"sed -i '/^a2 =/d; s/allow = \[/&"127.0.0.1:5432"/' prod.toml"#)?;
    shell.exits(APPLY, 1, &["could no longer fetch the keys of the JWT issuer #1"])?;
    shell.succeeds(r#"sed -i 's/allow = \[/&"127.0.0.1:8443", /' prod.toml"#)?;
    shell.exits(APPLY, 0, &["is ready"])?;
    ensure!(!doctor(shell)?.contains("cannot use"));

    set_on_host("")?;
    doctor_finds("the JWT issuer ci at 127.0.0.1:8443: 127.0.0.1:8443 is not on the node's")?;
    drop(server);
    set_on_host(r#""127.0.0.1:8443""#)?;
    doctor_finds("cannot connect to 127.0.0.1:8443")
}
