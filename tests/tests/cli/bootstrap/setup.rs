//! `twinkeep setup` with a volume. `scripts/test-setup` covers the package, systemd and the image.

use anyhow::ensure;
use twinkeep_tests::in_private_network;

use super::Workstation;

pub(super) const SETUP: &str = "CREDENTIALS_DIRECTORY=$PWD twinkeep setup --volume 'my kms'";
/// What the first run needs.
pub(super) const FIRST: &str =
    "--address 127.0.1.1 --backup $PWD/'my kms/backup' --recovery-public-key $PUBLIC_KEY";
pub(super) const KILL: &str = r#"for v in my*; do
    test -d "$v/data"
    flock -n "$v/data" true || kill -KILL $(cat "$v/twinkeepd.pid")
    flock -w 60 "$v/data" true
done"#;

pub(super) struct Nodes<'a>(pub(super) &'a Workstation);

impl Drop for Nodes<'_> {
    fn drop(&mut self) {
        let _ = self.0.run(KILL);
    }
}

#[test]
fn setup_leads_to_a_node_that_unseals_itself_and_has_a_backup() -> anyhow::Result<()> {
    // The ports are fixed.
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    let setup = |flags: &str, code, phrases: &[&str]| {
        shell.exits(&format!("{SETUP} {flags}"), code, phrases)
    };
    setup("", 1, &["mount an unseal credential"])?;
    shell.succeeds("umask 077; printf '%064d\\r\\n' 7 >twinkeep-unseal")?;
    for (flags, phrase) in [
        ("", "--address: give one of"),
        ("--address 192.0.2.1", "--address: give one of"),
        ("--address 127.0.1.1 --cidr 127.0.2.0/24", "--cidr: give a range"),
        ("--address 127.0.1.1 --cidr 0.0.0.0/0", "another zone"),
        ("--address 127.0.1.1 --context prod", "remove `--context prod`"),
        ("--address 127.0.1.1 --backup here", "--backup: give an absolute path"),
        ("--address 127.0.1.1", "--backup: choose where backups go"),
        ("--address 127.0.1.1 --backup none", "--recovery-public-key KEY"),
        ("--address 127.0.1.1 --backup none --recovery-public-key age1", "expected the public key"),
        ("--address 127.0.1.1 --backup none --recovery-passphrase-file 'my kms/x'", "outside"),
    ] {
        setup(flags, 2, &[phrase])?;
    }

    for backup in ["$PWD", "$PWD/'my kms/setup/recovery/backup'"] {
        setup(&format!("--address 127.0.1.1 --backup {backup}"), 1, &["neither contains"])?;
    }

    setup(&format!("{FIRST} --aws-region eu-west-1"), 0, &["off this host", "does not survive"])?;
    // A copy of the volume used to open every key.
    shell.exits("grep -rlIE -D skip 'tkshare1|AGE-SECRET-KEY' my*", 1, &[])?;
    let verify = "cd my*/setup/recovery; twinkeep recover verify-bundle recovery-bundle \
                  --identity operator-1.age --identity operator-2.age";
    shell.exits(&format!("unset TWINKEEP_RECOVERY_KEY_FILE; {verify}"), 1, &["it is encrypted"])?;
    shell.succeeds(verify)?;
    let other = "--recovery-public-key $(twinkeep operator key --out other.age)";
    setup(other, 2, &["encrypted to another public key"])?;
    // An earlier release wrote the files without encryption.
    shell.succeeds(
        "cd my*/setup/recovery; twinkeep recover decrypt shares/share-1.txt --out plain
         grep -q tkshare1 plain; mv plain shares/share-1.txt",
    )?;
    setup("", 0, &["are not encrypted"])?;
    setup("--recovery-public-key $PUBLIC_KEY", 0, &["It is encrypted"])?;
    shell.exits("grep -rl tkshare1 my*/setup", 1, &[])?;
    shell.exits("twinkeep key describe first", 0, &["arn:aws:kms:eu-west-1:"])?;
    setup("--aws-region eu-west-2", 2, &["has the region eu-west-1"])?;
    shell.succeeds("echo hello | twinkeep encrypt --key alias/first -o hello.enc")?;
    // A blank name must not leave the file under its old key.
    shell.exits("twinkeep rewrap --to ' ' hello.enc", 2, &["is blank"])?;
    shell.succeeds("echo value | twinkeep secret create first")?;
    shell.exits("twinkeep doctor --output json", 1, &["operator-keys-on-host"])?;
    shell.succeeds(
        "twinkeep access issue-certificate ops --ttl 1d --renewable --out short
         cp short/ops.{pem,key} my*/setup/cluster/ops",
    )?;
    shell.exits("twinkeep doctor", 1, &["ops/ops.pem", "ops/ops.toml"])?;
    ensure!(shell.succeeds("find my*/setup -type f -perm /077")?.is_empty());
    // The warning used to end with the keys, while the only recovery bundle was still on the host.
    shell.succeeds("mkdir recovery; mv my*/setup/recovery/*.age recovery")?;
    shell.exits("twinkeep doctor", 1, &["recovery directory", "my kms/setup/recovery/\n"])?;
    shell.succeeds("mv my*/setup/recovery/* recovery; rmdir my*/setup/recovery")?;
    ensure!(!shell.run("twinkeep doctor")?.1.contains("recovery directory"));
    shell.exits("grep -rlIE 'tkshare1|AGE-SECRET-KEY' my*", 1, &[])?;
    shell.succeeds("twinkeep access revoke admin --role KEY_ADMIN --instance main")?;

    shell.exits("twinkeep whoami", 0, &["main: the context's default"])?;
    shell.succeeds("printf %064d 8 >twinkeep-unseal")?;
    setup("", 1, &["restore the previous credential"])?;
    shell.succeeds("printf %064d 7 >twinkeep-unseal; mkdir lost; mv my*/backup/* lost")?;
    // A file in place of the directory keeps the node from writing a new snapshot meanwhile.
    shell.succeeds("cd my*/backup; rm -rf snapshots; touch snapshots")?;
    setup("", 1, &["is missing or incomplete"])?;
    shell.succeeds("twinkeep backup schedule disable; rm my*/backup/snapshots")?;
    setup("--context admin --backup $PWD/'my kms/backup'", 0, &["is ready"])?;
    // After a restore at a new address, the saved contexts still have the old one.
    let contexts = "my*/setup/cluster/{admin/admin,ops/ops}.toml";
    shell.succeeds(&format!("sed -i s/127.0.1.1/127.0.1.9/ {contexts}"))?;
    setup("", 0, &["ops.toml lists no current node", "endpoints [\"127.0.1.9:", "is ready"])?;
    shell.exits(&format!("grep -F 127.0.1.9 {contexts}"), 1, &[])?;
    shell.exits(&format!("grep -lF 127.0.1.1 {contexts}"), 0, &["admin.toml", "ops.toml"])?;

    shell.succeeds(KILL)?;
    for command in ["status", "doctor"] {
        shell.exits(&format!("twinkeep {command} --timeout 1s"), 5, &["Start a stopped node"])?;
    }
    shell.succeeds("cp -a my* copy; ln -s my* link")?;
    shell.exits(&SETUP.replace("my kms", "copy"), 2, &["was set up at"])?;
    let linked = SETUP.replace("my kms", "link");
    shell.exits(&format!("{linked} --address 127.0.1.2"), 2, &["has 127.0.1.1"])?;
    let again = setup("--backup $PWD/other", 0, &["/other"])?;
    ensure!(!again.contains("off this host"), "{again}");
    shell.exits("twinkeep decrypt hello.enc", 0, &["hello"])?;
    // The second run has not granted the role again.
    shell.exits("twinkeep key create", 3, &[])?;
    shell.succeeds(
        "cd recovery; twinkeep backup rehearse --bucket file://$HOME/other --bundle \
         recovery-bundle --identity operator-1.age --identity operator-2.age",
    )?;

    // Setup checks the certificate that the context names, which need not be its own.
    shell.succeeds(
        "twinkeep access issue-certificate admin --ttl 30d --out new
         twinkeep --config new/admin.toml access revoke-certificate \
         my*/setup/cluster/admin/admin.pem",
    )?;
    let refused = setup("", 3, &["is revoked", "twinkeep recover admin-order"])?;
    ensure!(!refused.contains("is ready"), "{refused}");
    shell.succeeds(
        "twinkeep context set admin --certificate new/admin.pem --private-key new/admin.key",
    )?;
    setup("", 0, &["is ready"])?;

    // A lost disk must not lead to a new, empty cluster.
    shell.succeeds(&format!("{KILL}; rm -r my*/data"))?;
    setup("--foreground", 1, &["restore the backup"]).map(drop)
}

#[test]
fn passphrase_protects_a_host_without_a_backup_that_follows_a_ca_rotation() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    shell.succeeds(&format!(
        "umask 077; printf %064d 7 >twinkeep-unseal; echo correct horse battery staple >phrase
         {SETUP} --address 127.0.1.1 --backup none --recovery-passphrase-file phrase"
    ))?;
    shell.exits("grep -rlIE -D skip 'tkshare1|AGE-SECRET-KEY|battery' my*", 1, &[])?;
    shell.exits(SETUP, 0, &["Backup   none"])?;
    shell.exits("twinkeep doctor", 1, &["- no snapshots are scheduled"])?;
    let decrypt = "twinkeep recover decrypt my*/setup/recovery/operator-1.age --out plain";
    shell.exits(decrypt, 1, &["passphrase does not decrypt it"])?;
    shell.succeeds(&format!("TWINKEEP_RECOVERY_KEY_FILE=phrase {decrypt}"))?;

    shell.succeeds(&format!(
        "twinkeep cluster rotate-ca start --out roots.pem; {SETUP} --renew
         twinkeep cluster rotate-ca switch; {SETUP} --renew
         twinkeep cluster rotate-ca retire --out roots.pem; {SETUP} --renew
         for name in admin ops; do cmp roots.pem my*/setup/cluster/$name/endpoint-root.pem; done"
    ))?;
    shell.exits(SETUP, 0, &["is ready"]).map(drop)
}

#[test]
fn slow_setup_promotes_a_node_only_if_it_can_write_the_new_backup() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    let setup = "CREDENTIALS_DIRECTORY=$PWD twinkeep setup --volume my-a1 --address 127.0.1.1";
    shell.succeeds(&format!(
        "umask 077; printf %064d 7 >twinkeep-unseal
         {setup} --backup $PWD/my-a1/backup --recovery-public-key $PUBLIC_KEY"
    ))?;
    let grow = r#"mkdir shared; cd my-a1/setup
        sed -i '/^\[hosts\]/,$s/my-a1/my-{node}/g' cluster.toml
        for n in 2 3; do
            printf '[nodes.a%s]\nzone = "a"\naddress = "127.0.1.%s"\nlocal = true\n' $n $n
            echo "config.outbound.directories = ['$HOME/shared']"
        done >>cluster.toml
        twinkeep cluster bootstrap cluster.toml || [ $? = 7 ]
        for name in operator-1 operator-2; do
            twinkeep operator approve --key recovery/$name.age --name $name cluster/nodes.order \
                >cluster/approvals/$name
        done"#;
    shell.succeeds(grow)?;
    for flags in ["--backup $PWD/unshared", ""] {
        shell.exits(&format!("{setup} {flags}"), 1, &["no node was promoted"])?;
    }
    shell.exits(&format!("{setup} --backup $PWD/shared"), 0, &["promoting", "is ready"]).map(drop)
}

#[test]
fn slow_setup_refuses_its_cluster_file_after_growth_from_a_copy() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    let setup = "CREDENTIALS_DIRECTORY=$PWD twinkeep setup --volume my-a1 --address 127.0.1.1";
    shell.succeeds(&format!(
        "umask 077; printf %064d 7 >twinkeep-unseal
         {setup} --backup $PWD/my-a1/backup --recovery-public-key $PUBLIC_KEY"
    ))?;
    let grow = r#"cp -a my-a1/setup copy; cd copy
        sed -i -e '/^\[hosts\]/,$s/my-a1/my-{node}/g' \
            -e 's/^outbound.allow = .*/outbound.allow = ["127.0.9.9:443"]/' cluster.toml
        printf '[nodes.a2]\nzone = "a"\naddress = "127.0.1.2"\nlocal = true\nlearner = true\n' \
            >>cluster.toml
        twinkeep cluster bootstrap cluster.toml || [ $? = 7 ]
        for name in operator-1 operator-2; do
            twinkeep operator approve --key recovery/$name.age --name $name cluster/nodes.order \
                >cluster/approvals/$name
        done
        twinkeep cluster bootstrap cluster.toml"#;
    shell.succeeds(grow)?;
    shell.exits(setup, 1, &["is not in this host's cluster file"])?;
    shell.succeeds("grep 127.0.9.9 my-a1/twinkeepd.toml").map(drop)
}
