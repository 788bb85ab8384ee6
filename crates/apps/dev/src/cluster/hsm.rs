//! `twinkeep dev up --backend hsm`: SoftHSM simulates an HSM cluster, which exposes the same keys
//! at every endpoint.
//!
//! ```text
//! hsm/store/                 the one token
//! hsm/a/tokens -> ../store   zone a's way there; take the link away and its HSM is gone
//! hsm/a/softhsm2.conf        the "vendor's" configuration of that zone
//! hsm/hsm-a.toml             the endpoint, as nodes read it
//! hsm/password, hsm/security-domain.pem
//! ```

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};
use twinkeep_cli_base::service::SLOW_CALL;
use twinkeep_cli_base::service::lookup;
use twinkeep_cli_base::system::private::write_private;
use twinkeep_cli_base::view::hsm::Status;
use twinkeep_client::{Client, v1};

use super::up::{progress, random_hex};
use crate::layout::Layout;

/// The name of the hardware instance.
pub(super) const INSTANCE: &str = "hardware";
/// The library's path in common distributions.
const LIBRARIES: [&str; 2] =
    ["/usr/lib/softhsm/libsofthsm2.so", "/usr/lib64/pkcs11/libsofthsm2.so"];
const ZONES: [&str; 2] = ["a", "b"];

/// Creates the token and the instance if they are missing, and connects them. Returns the
/// instance's id.
pub(super) async fn instance(layout: &Layout, admin: &Client) -> anyhow::Result<String> {
    progress("preparing SoftHSM and connecting a hardware instance");
    let folder = &layout.path("hsm");
    if !folder.join("password").exists() {
        prepare(folder).context("cannot prepare SoftHSM")?;
    }
    let mut instance = lookup::instances(admin).await?.into_iter().find(|one| one.name == INSTANCE);
    if instance.is_none() {
        let (name, r#type) = (INSTANCE.to_owned(), v1::InstanceType::Hardware.into());
        instance = admin
            .create_instance(v1::CreateInstanceRequest {
                name,
                r#type,
                aws_region: layout.aws_region(),
                ..Default::default()
            })
            .await?
            .instance;
    }
    let instance_id = instance.context("the response has no instance")?.instance_id;
    let zone = |zone: &str| v1::HsmZone {
        zone: zone.to_owned(),
        endpoints: vec![format!("hsm-{zone}")],
        ..Default::default()
    };
    let request = v1::ConnectHsmRequest {
        instance_id: instance_id.clone(),
        zones: ZONES.into_iter().filter(|name| layout.zone(name).is_ok()).map(zone).collect(),
        password: fs::read_to_string(folder.join("password"))?,
        security_domain_pem: fs::read_to_string(folder.join("security-domain.pem"))?,
        ..Default::default()
    };
    admin.with_deadline(SLOW_CALL).connect_hsm(request).await?;
    Ok(instance_id)
}

/// Waits until the nodes have logged in, where the cluster has a hardware instance.
pub(super) async fn wait_until_served(layout: &Layout, admin: &Client) -> anyhow::Result<()> {
    if layout.has_hsm()
        && !Status::settled(admin, &layout.hardware_instance()?).await?.all_endpoints_serve()
    {
        progress(&format!(
            "the HSM is disconnected or not available on every node; see `twinkeep instance hsm \
             status {INSTANCE}`"
        ));
    }
    Ok(())
}

fn prepare(folder: &Path) -> anyhow::Result<()> {
    let library = LIBRARIES.into_iter().find(|library| Path::new(library).exists());
    let library = library.context(
        "SoftHSM is not installed; run `scripts/setup hsm`, or install the package softhsm2",
    )?;
    let domain = folder.join("security-domain.pem");
    fs::create_dir_all(folder.join("store"))?;
    fs::write(&domain, security_domain()?)?;
    for zone in ZONES {
        let (tokens, config) =
            (folder.join(zone).join("tokens"), folder.join(zone).join("softhsm2.conf"));
        fs::create_dir_all(folder.join(zone))?;
        if !tokens.is_symlink() {
            std::os::unix::fs::symlink("../store", &tokens)?;
        }
        fs::write(
            &config,
            format!("directories.tokendir = {}\nlog.level = ERROR\n", tokens.display()),
        )?;
        let endpoint = format!(
            "library = {library:?}\nvendor = \"softhsm\"\ntoken-label = \
             \"twinkeep\"\nsecurity-domain-file = {domain:?}\n\n[environment]\nSOFTHSM2_CONF = \
             {config:?}\n"
        );
        fs::write(folder.join(format!("hsm-{zone}.toml")), endpoint)?;
    }
    let password = random_hex()?;
    make_token(library, &folder.join("a/softhsm2.conf"), &password)?;
    write_private(&folder.join("password"), password.as_bytes())
}

/// Uses pkcs11-tool, because SoftHSM's tool takes PINs only as arguments. The SO PIN equals the
/// user PIN.
fn make_token(library: &str, config: &Path, password: &str) -> anyhow::Result<()> {
    for step in [
        "--init-token --label twinkeep",
        "--token-label twinkeep --login --init-pin --new-pin env:PIN",
    ] {
        let mut tool = Command::new("pkcs11-tool");
        tool.args(["--module", library, "--so-pin", "env:PIN"]).args(step.split(' '));
        let ended = tool.env("SOFTHSM2_CONF", config).env("PIN", password).output();
        let ended = ended.context(
            "pkcs11-tool is not installed; run `scripts/setup hsm`, or install the package opensc",
        )?;
        ensure!(ended.status.success(), "pkcs11-tool: {}", String::from_utf8_lossy(&ended.stderr));
    }
    Ok(())
}

/// A root that nothing is certified by: SoftHSM has no connection to secure.
fn security_domain() -> Result<String, rcgen::Error> {
    let mut root = CertificateParams::default();
    root.distinguished_name.push(DnType::CommonName, "Twinkeep dev security domain");
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ok(root.self_signed(&KeyPair::generate()?)?.pem())
}
