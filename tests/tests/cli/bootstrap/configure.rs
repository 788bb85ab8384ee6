//! The files that bootstrap writes on hosts. No node starts: each run stops where the first one
//! would.

use std::fs;

use anyhow::ensure;
use twinkeep_tests::{in_private_network, program};

use super::Workstation;

const BOOTSTRAP: &str = "twinkeep cluster bootstrap prod.toml --recovery-public-key $PUBLIC_KEY";
const CONFIGURED: &str = "step `start_first` failed";

/// Gives each host its own `/etc/systemd`.
const HOST_SHELL: &str = r#"
mkdir -p "$1/systemd"
exec unshare --mount sh -c 'mount --bind "$0/systemd" /etc/systemd && exec sh' "$PWD/$1""#;

const SYSTEMCTL: &str = r#"echo "$1" >>/etc/systemd/calls; [ "$1" != enable ]"#;

const SETUP: &str = r#"
cat >prod.toml <<END
backup = "none"
[operators]
$(for name in ann bob; do echo "$name = '$(twinkeep operator key --out $name.age)'"; done)
[hosts]
shell = ["host-shell", "{node}"]
user = "root"
config-dir = "$HOME/{node}"
data-dir = "$HOME/{node}/lib/data"
[zones]
a.cidr = "127.0.1.0/24"
b.cidr = "127.0.2.0/24"
w.cidr = "127.0.3.0/24"
[nodes]
a1 = { zone = "a", address = "127.0.1.11" }
b1 = { zone = "b", address = "127.0.2.11" }
w = { zone = "w", address = "127.0.3.11", role = "witness" }
[data-config]
END"#;

/// Returns a workstation whose hosts are configured; `None` outside the test's own namespaces.
fn configured(data_config: &str) -> anyhow::Result<Option<Workstation>> {
    if !in_private_network(&["flock", "mount", "setpriv", "systemctl"])? {
        return Ok(None);
    }
    let shell = Workstation::new()?;
    shell.script("bin/host-shell", HOST_SHELL)?;
    shell.script("bin/systemctl", SYSTEMCTL)?;
    // Like the service user, it has none of root's privileges.
    let unprivileged = "setpriv --inh-caps -all --bounding-set -all";
    let twinkeepd = program("twinkeepd")?;
    shell.script(
        "bin/twinkeepd",
        &format!("exec {unprivileged} '{}' \"$@\"", twinkeepd.display()),
    )?;
    shell.succeeds(SETUP)?;
    append(&shell, "prod.toml", data_config)?;
    shell.exits(BOOTSTRAP, 1, &[CONFIGURED])?;
    Ok(Some(shell))
}

fn append(shell: &Workstation, name: &str, text: &str) -> anyhow::Result<()> {
    let old = fs::read_to_string(shell.path(name))?;
    Ok(fs::write(shell.path(name), old + text)?)
}

#[test]
fn missing_data_directory_is_created_again() -> anyhow::Result<()> {
    let Some(shell) = configured("")? else { return Ok(()) };
    shell.succeeds("rm -r b1/lib/data; chmod 0555 b1/lib")?;
    shell.exits(BOOTSTRAP, 1, &[CONFIGURED])?;
    shell.exits("test -s b1/lib/data/node.key; stat -c %a b1/lib/data", 0, &["700"]).map(drop)
}

#[test]
fn edits_on_a_host_are_shown_and_never_dropped() -> anyhow::Result<()> {
    let Some(shell) = configured("api.threads = 1\naudit.reserve-mib = 16\n")? else {
        return Ok(());
    };
    let read = |name: &str| fs::read_to_string(shell.path(name));
    let edits =
        "# ticket 7\n[https]\naddress = '127.0.2.11:7103'\n[unseal]\ncredential = 'hunter2'\n";
    append(&shell, "b1/twinkeepd.toml", edits)?;
    shell.succeeds(
        r"sed -i '/^reserve-mib/d; 1s/^/\xef\xbb\xbf/; s/$/\r/' b1/twinkeepd.toml
          sed -i 's/threads = 1/threads = 2/' prod.toml",
    )?;
    let edited = read("b1/twinkeepd.toml")?;
    let differences = [
        "node b1",
        "https.address: \"127.0.2.11:7103\" on the host, not set in the cluster file",
        "audit.reserve-mib: not set on the host, 16 in the cluster file",
        "unseal.credential: a value (not shown)",
    ];
    let printed = shell.exits(BOOTSTRAP, 1, &differences)?;
    ensure!(!printed.contains("hunter2") && !printed.contains("api.threads"), "{printed}");
    ensure!(read("b1/twinkeepd.toml")? == edited);
    ensure!(read("a1/twinkeepd.toml")?.contains("threads = 1"), "another host was changed");

    // The first remedy keeps the settings, and a copy keeps the comment.
    shell.succeeds("sed -i '/reserve-mib/d' prod.toml")?;
    append(
        &shell,
        "prod.toml",
        "https.address = '{address}:7103'\nunseal.credential = 'hunter2'\n",
    )?;
    shell.exits(BOOTSTRAP, 1, &[CONFIGURED])?;
    shell.exits("cat b1/twinkeepd.toml", 0, &["127.0.2.11:7103", "threads = 2"])?;
    ensure!(read("b1/twinkeepd.toml.~1~")? == edited);

    // The second remedy, on a host that has no copy of the generated file.
    shell.succeeds("rm w/twinkeepd.toml.generated")?;
    append(&shell, "w/twinkeepd.toml", "[metrics]\naddress = '127.0.0.1:9100'\n")?;
    shell.exits(BOOTSTRAP, 1, &["node w", "metrics.address"])?;
    shell.succeeds("mv w/twinkeepd.toml w/old.toml")?;
    shell.exits(BOOTSTRAP, 1, &[CONFIGURED])?;
    ensure!(!read("w/twinkeepd.toml")?.contains("metrics"));
    Ok(())
}

#[test]
fn drop_in_opens_the_configured_directories_and_ports() -> anyhow::Result<()> {
    let settings = r#"https.address = "{address}:443"
outbound.directories = ["/mnt/audit", '/mnt/100% "a\b"']
"#;
    let Some(shell) = configured(settings)? else { return Ok(()) };
    let file = "systemd/system/twinkeepd.service.d/bootstrap.conf";
    let lines = [
        "[Unit]\nRequiresMountsFor=\"/mnt/audit\"\n[Service]\nReadWritePaths=\"-/mnt/audit\"\n",
        r#"RequiresMountsFor="/mnt/100%% \"a\\b\"""#,
        r#"ReadWritePaths="-/mnt/100%% \"a\\b\"""#,
        "[Service]\nAmbientCapabilities=CAP_NET_BIND_SERVICE\n",
    ];
    shell.exits(&format!("cat b1/{file}; test ! -e w/{file}"), 0, &lines)?;
    shell.exits("cat a1/systemd/calls", 0, &["daemon-reload\nenable\n"])?;

    shell.succeeds("sed -i 's,/mnt/audit,/mnt/../audit,' prod.toml")?;
    shell.exits(BOOTSTRAP, 1, &["systemd cannot use \"/mnt/../audit\""])?;
    shell.succeeds("sed -i '/^outbound/d; s/:443/:7103/' prod.toml")?;
    shell.exits(BOOTSTRAP, 1, &[CONFIGURED])?;
    shell.succeeds(&format!("test ! -s b1/{file}"))?;

    // A shell that runs as the node's user leaves /etc/systemd alone.
    shell.script("bin/id", r#"if [ "$1" = -u ]; then echo 1000; else command -p id "$@"; fi"#)?;
    shell.succeeds("sed -i 's/:7103/:443/' prod.toml")?;
    shell.exits(BOOTSTRAP, 1, &[CONFIGURED])?;
    shell.succeeds(&format!("test ! -s b1/{file}")).map(drop)
}

#[test]
fn new_cluster_needs_a_backup_a_key_for_its_shares_and_consent_without_a_tpm() -> anyhow::Result<()>
{
    let Some(shell) = configured("")? else { return Ok(()) };
    shell.exits("twinkeep cluster bootstrap prod.toml", 2, &["--recovery-public-key KEY"])?;
    for (line, code, phrase) in [
        ("", 1, "backup: a new cluster needs one"),
        ("backup = '/mnt/kms'", 1, "outbound.directories"),
        ("backup = 's3://kms?region=eu-west-1'", 2, "--access-key-id"),
    ] {
        shell.succeeds(&format!("sed -i \"1s|.*|{line}|\" prod.toml"))?;
        shell.exits(BOOTSTRAP, code, &[phrase])?;
    }

    // This host has no TPM. The credential's file is in /etc/twinkeep, so nothing may write it.
    shell.script("bin/systemd-creds", r#"echo "$2" >&2; exit 1"#)?;
    let unseal = "backup = 'none'\\nunseal = { credential = 'test', create-credential = true }";
    shell.succeeds(&format!("sed -i \"1s|.*|{unseal}|\" prod.toml"))?;
    shell.exits(BOOTSTRAP, 1, &["--with-key=host+tpm2", "allow-credential-on-disk = true"])?;
    shell.succeeds("sed -i '2s/ }/, allow-credential-on-disk = true }/' prod.toml")?;
    shell.exits(BOOTSTRAP, 1, &["--with-key=auto"]).map(drop)
}

#[test]
fn error_for_a_low_port_names_the_drop_in() -> anyhow::Result<()> {
    let Some(shell) = configured("metrics.address = '{address}:80'\n")? else { return Ok(()) };
    let phrases = ["cannot listen on metrics.address 127.0.1.11:80", "privileged-ports.conf"];
    shell.exits("timeout 30 twinkeepd run --config a1/twinkeepd.toml", 1, &phrases).map(drop)
}

#[test]
fn identity_prints_role_and_zone_beside_the_signing_request() -> anyhow::Result<()> {
    let Some(shell) = configured("")? else { return Ok(()) };
    let printed = shell.succeeds("twinkeepd identity --config w/twinkeepd.toml >w.csr")?;
    let lines: Vec<_> = printed.lines().collect();
    ensure!(lines[0].starts_with("spki-sha256 "), "{printed}");
    ensure!(lines[1..] == ["role witness", "zone w"], "{printed}");
    ensure!(fs::read_to_string(shell.path("w.csr"))?.starts_with("-----BEGIN "));
    Ok(())
}
