//! Credential files that are renewed, replaced or unusable.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use anyhow::ensure;
use twinkeep_client::v1;
use twinkeep_kmip::spec::Operation::Query;
use twinkeep_kmip::spec::Reason;
use twinkeep_pki::{PrivateKey, pem};
use twinkeep_tests::kmip::{self, Connection, add_client, certificate};
use twinkeep_tests::{Cluster, eventually, until};

use super::{assert_fails, builder, start_agent, until_metric};

/// Writes `NAME.pem` and `NAME.key`, valid for 16 s.
async fn brief_certificate(cluster: &Cluster, caller: &str) -> anyhow::Result<()> {
    let key = PrivateKey::generate()?;
    let request = v1::IssueCallerCertificateRequest {
        caller: caller.to_owned(),
        csr_pem: pem::certificate_request(&key.certificate_request()?),
        lifetime_s: 16,
        renewable: true,
        ..Default::default()
    };
    let issued = cluster.client("admin")?.issue_caller_certificate(request).await?;
    fs::write(cluster.path(&format!("{caller}.pem")), issued.certificate_chain_pem)?;
    fs::write(cluster.path(&format!("{caller}.key")), pem::danger_private_key(&key).as_bytes())?;
    let script = format!("chmod 640 {caller}.*; chown 4201:4202 {caller}.pem || true");
    cluster.succeeds(&script).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn check_accepts_the_certificate_that_the_agent_would_start_with() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    brief_certificate(&cluster, "app").await?;
    let address = cluster.node("a1")?.client_address;
    cluster.succeeds(&format!(
        r#"openssl req -new -key app.key -subj /CN=app -out app.csr
           twinkeep --as admin access issue-certificate app --csr app.csr --out long
           printf '%s\n' [cluster] 'endpoints = [{{ address = "{address}" }}]' \
               'root = "callers/endpoint-root.pem"' 'certificate = "app.pem"' \
               'private-key = "app.key"' [proxy] 'socket = "s"' >agent.toml"#
    ))?;
    let check = "twinkeep agent --check agent.toml";
    eventually(|| cluster.fails(check, 1, "cluster.certificate"))?;
    cluster.succeeds(&format!(
        "cp app.pem expired; cp long/app.pem app.pem.previous; {check}; cmp app.pem expired"
    ))?;
    let without_renewal = format!(r"printf '[renewal]\nenabled = false' >>agent.toml; {check}");
    cluster.fails(&without_renewal, 1, "cluster.certificate").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_is_renewed_and_reloaded_and_a_refusal_is_logged_once() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    brief_certificate(&cluster, "app").await?;
    let (chain, key) = (cluster.path("app.pem"), cluster.path("app.key"));
    let access = || chain.metadata().map(|file| (file.uid(), file.gid(), file.mode()));
    let before = access()?;
    let renewing =
        builder(&cluster).identity_files(&chain, &key).renew_certificate(true).build()?;
    let reloading = builder(&cluster).identity_files(&chain, &key).build()?;
    let first = reloading.get_caller_identity(Default::default()).await?.credential_id;

    // No certificate is issued while the files cannot be written.
    brief_certificate(&cluster, "stuck").await?;
    cluster.succeeds(
        "twinkeep --as admin access grant stuck --role AUDITOR --cluster-wide
         mkdir stuck.pem.previous",
    )?;
    let files = (cluster.path("stuck.pem"), cluster.path("stuck.key"));
    let stuck =
        builder(&cluster).identity_files(files.0, files.1).renew_certificate(true).build()?;

    // A caller without any role may not renew its certificate.
    brief_certificate(&cluster, "nobody").await?;
    let rest = "certificate = 'nobody.pem'\nprivate-key = 'nobody.key'\n[proxy]\nsocket = 's'";
    let agent = start_agent(&cluster, rest)?;
    until_metric(&agent, "\ntwinkeep_agent_certificate_left_seconds 0")?;
    until_metric(&agent, "\ntwinkeep_client_credential_is_failing 1")?;
    assert_eq!(agent.log().matches("cannot renew the certificate").count(), 1, "{}", agent.log());

    // The first certificate has expired by now.
    for client in [renewing, reloading] {
        assert_ne!(client.get_caller_identity(Default::default()).await?.credential_id, first);
        assert_eq!(client.activity().credential_problem, None);
    }
    assert_eq!(access()?, before);
    ensure!(stuck.activity().renewal_failures > 0);
    let request = v1::ListCredentialsRequest { caller: "stuck".to_owned(), ..Default::default() };
    let issued = cluster.client("admin")?.list_credentials(request).await?.credentials;
    ensure!(issued.len() <= 1, "{issued:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_file_of_one_kmip_client_is_reported_and_stops_no_other() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let eve = add_client(&cluster, "eve", "main")?.replace("fingerprints", "# fingerprints");
    let clients = [add_client(&cluster, "ann", "main")?, add_client(&cluster, "bob", "main")?, eve];
    let clients = clients.concat() + "certificates = ['eve.pem']\n";
    cluster.succeeds("mv bob.token bob.later; mv eve.pem eve.later")?;
    let agent = kmip::start_agent(&cluster, "a", &clients)?;
    let open = |client| Connection::open(&cluster, &agent, client);
    let until_failing = |client: &str, value: u8| {
        until_metric(&agent, &format!("credential_is_failing{{client=\"{client}\"}} {value}"))
    };
    let check = "twinkeep agent --check kmip-a.toml";

    let mut ann = open("ann")?;
    ann.create("disk")?;
    until_failing("bob", 1)?;
    until_failing("eve", 1)?;
    assert_fails(open("bob")?.create("disk"), Reason::AuthenticationNotSuccessful, "");
    cluster.fails(check, 1, "kmip.client.token-file of \"bob\"")?;
    cluster.succeeds("mv bob.later bob.token")?;
    cluster.fails(check, 1, "eve.pem in kmip.client.certificates")?;
    cluster.succeeds(&format!("mv eve.later eve.pem; {check}; kill -HUP {}", agent.pid()))?;
    for client in ["bob", "eve"] {
        until_failing(client, 0)?;
        open(client)?.create("disk")?;
    }

    // The last token stays in use.
    let library = builder(&cluster).token_file(cluster.path("ann.token")).build()?;
    fs::write(cluster.path("ann.token"), "")?;
    until_failing("ann", 1)?;
    ann.locate("disk")?;
    until(async || {
        ensure!(library.activity().reload_failures > 1);
        Ok(library.get_caller_identity(Default::default()).await?)
    })
    .await?;
    assert_eq!(agent.log().matches("ann.token").count(), 1, "{}", agent.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sighup_applies_pins_and_check_refuses_an_expired_certificate() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let agent = kmip::start_agent(&cluster, "a", &add_client(&cluster, "ann", "main")?)?;
    let mut old = Connection::open(&cluster, &agent, "ann")?;
    old.call(Query, &[])?;
    let (new, hangup) = (certificate(&cluster, "new", 2100)?, format!("kill -HUP {}", agent.pid()));
    cluster.succeeds(&format!("sed -i -E 's/[0-9a-f]{{64}}/{new}/' kmip-a.toml; {hangup}"))?;
    let call = |client| Connection::open(&cluster, &agent, client)?.call(Query, &[]);
    eventually(|| call("new"))?;
    assert!(old.call(Query, &[]).is_err() && call("ann").is_err());
    assert!(agent.log().contains("removed a pinned certificate"), "{}", agent.log());

    let mut open = Connection::open(&cluster, &agent, "new")?;
    certificate(&cluster, "kmip", 2001)?;
    cluster.fails("twinkeep agent --check kmip-a.toml", 1, "kmip.tls-certificate has expired")?;
    cluster.succeeds(
        r"sed '/^\[kmip\]/,$d' kmip-a.toml >proxy.toml
          printf '%s\n' [proxy] 'tls-listen = '\'[::1]:0\' 'tls-certificate = '\'kmip.pem\' \
              'tls-key = '\'kmip.key\' >>proxy.toml",
    )?;
    cluster.fails("twinkeep agent --check proxy.toml", 1, "proxy.tls-certificate has expired")?;

    cluster.succeeds(&format!(": >kmip.key; echo broken >>kmip-a.toml; {hangup}"))?;
    until_metric(&agent, r#"reload_is_failing{file="configuration"} 1"#)?;
    until_metric(&agent, r#"reload_is_failing{file="kmip.tls-certificate"} 1"#)?;
    open.call(Query, &[]).map(drop)
}
