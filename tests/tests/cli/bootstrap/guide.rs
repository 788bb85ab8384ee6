//! Runs docs/operations/install-cluster.md against five containers. They have neither sshd nor
//! systemd, so scripts replace `ssh` and `systemctl`.
//!
//! A block marked `by=operator` is run for each operator, `by=operators` once, and `exit=N` must
//! end with that code.

use std::fs;

use anyhow::{Context as _, ensure};
use twinkeep_tests::eventually;

use super::Workstation;

const GUIDE: &str = include_str!("../../../../docs/operations/install-cluster.md");
const IMAGE: &str = "twinkeep-base:$(. /etc/os-release && echo $VERSION_CODENAME)";
const HOSTS: &str = "10.66.1.11 10.66.1.12 10.66.2.11 10.66.2.12 10.66.3.11";

const SSH: &str =
    r#"[ "$1 $2" = "-l root" ] && exec docker exec -i "twinkeep-install-$3" sh -c "${*:4}""#;
const SYSTEMCTL: &str = r#"[ "$*" = "enable --now twinkeepd" ] || exit
setsid runuser -u twinkeep -- twinkeepd run </dev/null >>/var/log/twinkeepd 2>&1 &"#;
/// Provides what the package installs, from the build under test.
const START_HOSTS: &str = r#"
for program in $(command -v twinkeep twinkeepd) "$PWD"/{systemctl,journalctl}; do
    mounts+=(-v "$program:/usr/bin/${program##*/}:ro")
done
for library in $(
    ldd "$(command -v twinkeepd)" | awk '$3 ~ /^\// && $3 !~ /^\/(usr\/)?lib/ { print $3 }'
); do
    mounts+=(-v "$library:/opt/lib/${library##*/}:ro")
done
for host in $hosts; do
    docker run -d --rm --pull never --name "twinkeep-install-$host" \
        --network "$(cat network)" --ip "$host" --dns 127.0.0.1 \
        -e LD_LIBRARY_PATH=/opt/lib "${mounts[@]}" "$image" sleep 900 >>containers
    ssh -l root "$host" 'useradd --system twinkeep &&
        install -d -m 0700 -o twinkeep /var/lib/twinkeep && mkdir /etc/twinkeep'
done"#;

/// Returns the info string and text of each block that is run.
fn blocks(guide: &str) -> impl Iterator<Item = (&str, &str)> {
    let all = guide.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    all.filter(|(info, _)| !info.contains("not-run="))
}

struct Containers<'a>(&'a Workstation);

impl Drop for Containers<'_> {
    fn drop(&mut self) {
        let _ =
            self.0.run("docker rm -f $(cat containers) || true; docker network rm $(cat network)");
    }
}

#[test]
fn guide_encrypts_within_ten_commands() {
    let own = blocks(GUIDE).filter(|(info, _)| info.starts_with("sh") && !info.contains("by="));
    let commands: Vec<_> = own.flat_map(|(_, text)| text.lines()).collect();
    assert!(commands.iter().take(10).any(|line| line.contains(" encrypt ")), "{commands:?}");
    assert!(!commands.concat().contains([';', '&']), "one command per line");
}

#[test]
fn guide_leads_to_a_first_encryption_on_five_containers() -> anyhow::Result<()> {
    let shell = Workstation::new()?;
    if shell.succeeds(&format!("docker image inspect {IMAGE}")).is_err() {
        println!("skipped: needs Docker and the image of scripts/base-image");
        return Ok(());
    }
    shell.script("bin/ssh", SSH)?;
    shell.script("systemctl", SYSTEMCTL)?;
    shell.script("journalctl", "cat /var/log/twinkeepd")?;
    let _containers = Containers(&shell);
    // The first free /22 of the range that RFC 2544 reserves for tests.
    let create = |n| {
        format!(
            "docker network create --internal --subnet 198.18.{n}.0/22 twinkeep-install-{n} \
             >network"
        )
    };
    let base = (0..64).step_by(4).find(|n| shell.succeeds(&create(*n)).is_ok());
    let base = base.context("cannot create a Docker network")?;
    let translate = |text: &str| {
        (1..=3).fold(text.to_owned(), |text, zone| {
            text.replace(&format!("10.66.{zone}."), &format!("198.18.{}.", base + zone))
        })
    };
    let hosts = translate(HOSTS);
    shell.succeeds(&format!("hosts='{hosts}' image={IMAGE}{START_HOSTS}"))?;

    follow(&shell, &translate(GUIDE))?;

    shell.succeeds("mv app moved")?;
    let (app, admin) =
        ("twinkeep --config moved/app.toml", "twinkeep --config prod/admin/admin.toml");
    for host in hosts.split(' ').take(4) {
        shell.succeeds(&format!("grep -F {host}:7100 moved/app.toml"))?;
        eventually(|| {
            shell.exits(
                &format!("{app} --endpoint {host}:7100 decrypt <message.enc"),
                0,
                &["hello"],
            )
        })?;
    }
    let watch = "twinkeep --config prod/ops/ops.toml cluster watch --count 1";
    eventually(|| shell.exits(watch, 0, &["every node is up, and any one zone may be lost"]))?;
    let members = shell.succeeds(&format!("{admin} cluster members"))?;
    ensure!(members.matches(" voter ").count() == 5, "{members}");

    let created = shell.succeeds(&format!("{admin} instance create other --output json"))?;
    let other =
        created.split('"').find(|word| word.parse::<twinkeep_core::id::InstanceId>().is_ok());
    shell.exits(
        &format!("{app} key create --instance {}", other.context("no instance id")?),
        3,
        &[],
    )?;

    // No share is left on a host, and no node's key is on the workstation.
    for host in hosts.split(' ') {
        let ssh = format!("ssh -l root {host}");
        shell.exits(
            &format!(
                "{ssh} grep -rlI tkshare1 /dev/shm /tmp /etc/twinkeep /var/log /var/lib/twinkeep"
            ),
            1,
            &[],
        )?;
        shell.exits(
            &format!("grep -rlFe \"$({ssh} sed -n 3p /var/lib/twinkeep/node.key)\" ."),
            1,
            &[],
        )?;
    }
    ensure!(shell.succeeds("find prod -perm /077 ! -name '*.approval'")?.is_empty());

    // Issuing a certificate keeps a context that somebody wrote.
    shell.succeeds(&format!(
        "mkdir eve; echo mine >eve/eve.toml; {admin} access issue-certificate eve --out eve"
    ))?;
    ensure!(fs::read_to_string(shell.path("eve/eve.toml"))? == "mine\n");

    // The share holders' credential unseals a node.
    let a2 = translate("10.66.1.12:7100");
    shell.succeeds(&format!("twinkeep --config prod/ops/ops.toml seal {a2}"))?;
    for (share, result) in [(1, "1 of 3"), (2, "2 of 3"), (3, "unsealed")] {
        let unseal =
            format!("twinkeep --config dan/dan.toml unseal --from shares/share-{share}.txt {a2}");
        let (_, printed) = shell.run(&unseal)?;
        ensure!(printed.contains(result), "{printed}");
    }
    Ok(())
}

fn follow(shell: &Workstation, guide: &str) -> anyhow::Result<()> {
    let (mut public_keys, mut exports, mut key_id) = (Vec::new(), String::new(), String::new());
    for (info, text) in blocks(guide) {
        match info {
            "toml" => {
                let fill = |text: String, key: &String| text.replacen("age1…:…", key.trim(), 1);
                // The containers can reach no bucket.
                let bucket = "s3://backups/kms?region=eu-central-1&endpoint=https://s3.example.com";
                let text = text.replace(bucket, "none");
                fs::write(shell.path("prod.toml"), public_keys.iter().fold(text, fill))?;
            }
            "sh by=operator" => {
                let run = |name| shell.succeeds(&text.replace("ann", name));
                public_keys = vec![run("ann")?, run("bob")?, run("cai")?];
            }
            "sh exit=7" => {
                let bucket = "--access-key-id ID --secret-file FILE";
                let text = text.replace(bucket, "--recovery-public-key $PUBLIC_KEY");
                println!("{}", shell.exits(&text, 7, &["0 of 2 received"])?);
                // The files are handed out.
                shell.succeeds("cp prod/nodes.order .; mv prod/recovery-bundle prod/shares .")?;
            }
            _ => {
                for line in text.lines() {
                    let run =
                        || shell.succeeds(&format!("{exports}{}", line.replace("key-…", &key_id)));
                    // Unlike a person, this test can reach a follower before the previous command's
                    // change does.
                    let printed = if line.contains("app.toml") { eventually(run) } else { run() }?;
                    println!("$ {line}\n{printed}");
                    if line.starts_with("export ") {
                        exports += &format!("{line}\n");
                    } else if let Some(id) =
                        printed.split_whitespace().find(|word| word.starts_with("key-"))
                    {
                        key_id = id.to_owned();
                    }
                }
            }
        }
    }
    Ok(())
}
