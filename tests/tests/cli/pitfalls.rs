//! Command lines that once reported success after doing the wrong thing, and files that were once
//! refused or misread.

use anyhow::ensure;
use twinkeep_tests::Cluster;

/// Bash: `new_key ARGS` prints the id of a new key; `closed COMMAND` runs a command whose standard
/// output has no reader.
const TOOLS: &str = r#"
new_key() { twinkeep key create "$@" --output json | grep -o 'key-[0-9a-f]*' | sed -n 1p; }
closed() { mkfifo pipe; exec 3<>pipe 4>pipe 3<&-; rm pipe; "$@" >&4; }
"#;

#[tokio::test(flavor = "multi_thread")]
async fn crypto_commands_report_what_happened() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let ok = |script: &str| cluster.succeeds(&format!("{TOOLS}{script}"));
    let fails = |script: &str, code, words| cluster.fails(&format!("{TOOLS}{script}"), code, words);
    ok("new_key --spec ECC_NIST_P256 --usage SIGN/VERIFY >signer
        echo one >m; echo two >other
        twinkeep crypto sign --key $(<signer) m -o m.sig
        twinkeep crypto encrypt --key $KEY m -o c")?;

    fails("closed twinkeep crypto verify --key $(<signer) other --signature m.sig", 1, "wrong")?;
    fails(
        r#"closed bash -c "twinkeep crypto verify --key $(<signer) other --signature m.sig 2>&1""#,
        1,
        "",
    )?;
    ok("closed twinkeep audit verify a1/data/audit")?;
    for command in ["config-example", "self-test", "identity --config a1/twinkeepd.toml"] {
        ok(&format!("closed bash -c 'twinkeepd {command} 2>&1'"))?;
    }
    ok("closed twinkeepd operator-key --out unread.age; test -s unread.age")?;
    fails("twinkeepd config-example >/dev/full", 1, "cannot write to standard output")?;
    ok("closed twinkeep crypto verify --key $(<signer) m")?;
    ok("closed twinkeep crypto decrypt c")?;
    fails("closed twinkeep crypto data-key --key $KEY --plaintext-out alone", 1, "closed")?;
    fails("twinkeep crypto data-key --key $KEY -o dk --plaintext-out ./dk", 1, "same file")?;
    fails(
        "ln -s . here; twinkeep crypto data-key --key $KEY -o dk --plaintext-out here/dk --force",
        1,
        "same file",
    )?;
    fails("echo x | twinkeep crypto encrypt --key $KEY -o other", 1, "--force")?;
    fails("echo x | twinkeep crypto sign --key $(<signer) -o other", 1, "--force")?;
    ensure!(ok("twinkeep crypto decrypt c -o -; cat other")? == "one\ntwo\n");
    ensure!(ok("twinkeep crypto random 16 -o - | wc -c")?.trim() == "16");
    ok("test ! -e dk -a ! -e alone -a ! -e ./-")?;

    let pair = "--encryption-context a=1,b=2";
    fails(&format!("twinkeep encrypt --key $KEY {pair} m -o paired"), 0, "repeat the flag")?;
    ensure!(ok(&format!("twinkeep decrypt {pair} paired"))? == "one\n");
    ensure!(ok("twinkeep --output yaml encrypt --key $KEY m")?.contains("output: m.twinkeep"));
    ensure!(
        ok("twinkeep --output yaml encrypt --key $KEY --raw m -o raw")?.contains("key_id: key-")
    );

    ok("base64 m.sig | tr -d = >text.sig; twinkeep crypto verify --key $(<signer) m --signature \
        text.sig --base64")?;
    fails("twinkeep crypto verify --key $(<signer) m --signature text.sig", 1, "add `--base64`")?;
    fails("twinkeep crypto decrypt m.twinkeep", 1, "use `twinkeep decrypt`")?;

    // One file of a folder is under a disabled key, and comes first.
    ok("mkdir docs; off=$(new_key)
        twinkeep encrypt --key $off m -o docs/a.twinkeep
        for name in b c; do twinkeep encrypt --key $KEY m -o docs/$name.twinkeep; done
        twinkeep key disable $off")?;
    let ran =
        fails("closed twinkeep decrypt docs --output json", 4, "1 of 3 files were not decrypted")?;
    ensure!(ran.err.contains("docs/a.twinkeep"), "{ran:?}");
    ok("cmp m docs/b; cmp m docs/c; test ! -e docs/a")?;

    let hostile = r"IFS=; name=$'a\e[2J\nb\xe2\x80\xaec'; cp m $name";
    for command in [
        "twinkeep crypto verify --key $(<signer) $name --signature m.sig",
        "twinkeep crypto verify --key $(<signer) $name --signature m.sig --output json",
        "twinkeep crypto verify --key $(<signer) $name --signature m.sig --output yaml",
        "twinkeep crypto decrypt $name.missing",
        "twinkeep --config $name.missing key list",
        "twinkeep audit verify $name",
        "twinkeep crypto encrypt --key $KEY m -o $name",
        "twinkeep encrypt --key $KEY $name --force --output json",
        r"twinkeep key create --description $'b\xe2\x80\xaec'",
        "twinkeep key list",
        "twinkeep key list --output json",
    ] {
        let ran = cluster.shell(&format!("set -f; {hostile}\n{command}"))?;
        let printed = ran.out + &ran.err;
        ensure!(printed.contains("202e"), "`{command}` does not show the name: {printed:?}");
        ensure!(
            !printed.contains(['\u{1b}', '\u{202e}']) && !printed.contains("\nb"),
            "`{command}`: {printed:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn access_and_seal_commands_succeed_completely_or_fail() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let access = "twinkeep --as admin access";
    for scope in ["--key ''", "--instance ' '"] {
        cluster.fails(&format!("{access} grant billing --role KEY_USER {scope}"), 2, "empty")?;
    }
    ensure!(!cluster.succeeds(&format!("{access} list"))?.contains("billing"));

    let grant = format!("{access} grant billing --role KEY_USER --role AUDITOR --key $KEY");
    cluster.succeeds(&grant)?;
    cluster.until_caught_up().await?;
    cluster.fails(
        &format!("{access} revoke billing --role KEY_USER --cluster-wide"),
        4,
        &format!("KEY_USER in {}", cluster.first_key()?),
    )?;
    cluster.until_caught_up().await?;
    let instance = cluster.first_instance()?;
    cluster.succeeds(&format!(
        "{access} issue-certificate owner --out callers; {access} grant owner --role ADMIN \
         --instance {instance}"
    ))?;
    cluster.until_caught_up().await?;
    cluster.fails(
        &format!("twinkeep --as owner access revoke billing --role KEY_USER --instance {instance}"),
        4,
        "still has",
    )?;
    cluster.fails(&format!("{access} revoke biling --all"), 4, "check the name")?;
    let left = cluster.succeeds(&format!("{access} revoke billing --role KEY_USER --all"))?;
    ensure!(left.contains("AUDITOR") && !left.contains("KEY_USER"), "{left}");
    // Repeating a revocation succeeds.
    cluster.succeeds(&format!("{access} revoke billing --role KEY_USER --key $KEY; {grant}"))?;
    cluster.until_caught_up().await?;
    ensure!(cluster.succeeds(&format!("{access} revoke billing --all"))?.contains("none"));

    let a1 = cluster.node("a1")?.client_address;
    let seal = format!("twinkeep --endpoint {a1} seal --all --yes");
    ensure!(cluster.succeeds(&seal)?.matches("sealed").count() == 4);
    cluster.kill([cluster.node("b2")?])?;
    cluster.fails(&format!("{seal} --timeout 2"), 5, "failed on some nodes")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_read_as_people_save_them_or_the_cause_is_named() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(
        r"umask 077
          for file in callers/{app.pem,app.key,endpoint-root.pem,recovery-bundle} operator-1.age; do
              (printf '\xef\xbb\xbf'; sed 's/^/  /; s/$/\r/' $file) >edited-${file##*/}
              (printf 'M\xfcller\n'; cat $file) >latin-${file##*/}
          done
          sed 's/PRIVATE KEY/ENCRYPTED PRIVATE KEY/' callers/app.key >locked.key
          truncate -s 1G huge",
    )?;
    let a1 = cluster.node("a1")?.client_address;
    let list = |root: &str, certificate: &str, key: &str| {
        format!(
            "twinkeep --endpoint https://{a1}/ --root {root} --certificate {certificate} \
             --private-key {key} key list"
        )
    };
    let (root, certificate, key) = ("edited-endpoint-root.pem", "edited-app.pem", "edited-app.key");
    cluster.succeeds(&list(root, certificate, key))?;
    cluster.succeeds(&list("latin-endpoint-root.pem", "latin-app.pem", "latin-app.key"))?;
    cluster.fails(&list(root, certificate, "locked.key"), 1, "private key is encrypted")?;
    cluster.fails(&list("huge", certificate, key), 1, "over the limit")?;

    let verify = |bundle: &str| {
        format!(
            "twinkeep recover verify-bundle {bundle} --identity edited-operator-1.age --identity \
             operator-2.age"
        )
    };
    cluster.succeeds(&verify("edited-recovery-bundle"))?;
    cluster.fails(&verify("latin-recovery-bundle"), 1, "not UTF-8 text (byte 2)")?;
    for command in [
        "twinkeep --config huge key list",
        "twinkeepd run --config huge",
        "twinkeep cluster admit huge --approval x",
        &verify("/dev/zero"),
    ] {
        cluster.fails(command, 1, "over the limit")?;
    }

    cluster.succeeds(&format!(
        r#"twinkeep seal https://{a1}
           printf '\xef\xbb\xbf%s\r\n' "$(<passphrase)" | twinkeep unseal {a1}"#
    ))?;
    cluster.succeeds(&format!(
        "twinkeep seal https://{a1}; iconv -t UTF-16 passphrase | twinkeep unseal {a1}"
    ))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_commands_fail_if_the_witness_exits() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1+1+1"]).await?;
    cluster.succeeds("twinkeep dev kill-node w; mv w/data w/elsewhere")?;
    for command in ["twinkeep dev start-node w", "twinkeep dev up"] {
        cluster.fails(command, 1, "node w has exited")?;
    }
    cluster.succeeds("rm -rf w/data; mv w/elsewhere w/data; twinkeep dev start-node w")?;
    cluster.until_caught_up().await
}

#[test]
fn slow_dev_up_waits_for_nodes_that_stall() -> anyhow::Result<()> {
    let home = tempfile::Builder::new().prefix("twinkeep-test-").tempdir()?;
    // The pause is longer than a client's default deadline.
    let script = r#"
        set -o pipefail
        trap '"$0" dev down' EXIT
        "$0" dev up --topology 1+1+1 2>&1 | while read -r line; do
            echo "$line"
            if [[ $line == *"creating the first instance"* ]]; then
                nodes=$(awk 1 "$TWINKEEP_HOME"/{a1,b1}/pid)
                kill -STOP $nodes; sleep 15; kill -CONT $nodes
                echo resumed
            fi
        done"#;
    let mut bash = std::process::Command::new("bash");
    bash.args(["-c", script]).arg(twinkeep_tests::program("twinkeep")?);
    let output = bash.env("TWINKEEP_HOME", home.path()).output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() && text.contains("resumed"), "{text}");
    Ok(())
}

/// On NFS, a killed process left plaintext in a hidden file. Without /proc, a draft has such a name
/// on any file system.
#[tokio::test(flavor = "multi_thread")]
async fn plaintext_is_not_written_under_a_temporary_name() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let without_proc =
        |script: &str| format!("unshare -rm sh -ec 'mount -t tmpfs none /proc; {script}'");
    if cluster.shell(&without_proc("true"))?.code != 0 {
        println!("skipped: needs a mount namespace");
        return Ok(());
    }
    cluster.succeeds(&without_proc(
        "mkdir out; echo text >m; twinkeep encrypt --key $KEY m -o file
         twinkeep crypto encrypt --key $KEY m -o small; twinkeep secret create db <m",
    ))?;
    for command in ["decrypt file", "crypto decrypt small", "secret get db"] {
        cluster.fails(&without_proc(&format!("twinkeep {command} -o out/m")), 1, "O_TMPFILE")?;
        let printed = cluster.succeeds(&without_proc(&format!("twinkeep {command} -o -")))?;
        ensure!(printed.trim() == "text", "{printed}");
    }
    cluster.succeeds("rmdir out").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_moves_only_on_request() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let set = "twinkeep backup schedule set --bucket file://$PWD/buckets";
    cluster.succeeds(&format!("{set}/one; {set}/one --keep 40"))?;
    cluster.fails(&format!("{set}/two"), 4, "buckets/one")?;
    cluster.succeeds(&format!("{set}/two --replace")).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_is_pending_until_every_node_has_tested_it() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.kill([cluster.node("b1")?])?;
    twinkeep_tests::eventually(|| cluster.create_key())?;
    let set = "twinkeep --timeout 5 backup schedule set --bucket file://$PWD/buckets/one";
    cluster.fails(set, 7, "node 2 did not test the bucket")?;
    cluster.succeeds("twinkeep backup schedule show | grep buckets/one").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn rewrap_does_not_skip_a_ciphertext_in_base64() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(
        "mkdir raw file; echo text >m; head -c 5000 /dev/zero >large
         twinkeep encrypt --key $KEY --raw --base64 m -o raw/m.b64
         twinkeep encrypt --key $KEY large -o - | base64 >file/m.b64",
    )?;
    cluster.fails("twinkeep rewrap raw --to $KEY", 1, "base64")?;
    cluster.fails("twinkeep rewrap file --to $KEY", 1, "base64").map(drop)
}

/// A node that had missed the rotation, and still had its lease, rewrapped to the old version.
#[tokio::test(flavor = "multi_thread")]
async fn rewrap_does_not_use_a_node_that_lacks_a_rotation() -> anyhow::Result<()> {
    if !twinkeep_tests::in_private_network(&["nft"])? {
        return Ok(());
    }
    let cluster = Cluster::start_with(&["--topology", "1+1+1", "--freshness-lease", "30s"]).await?;
    cluster.succeeds("twinkeep zone drain b; echo text >m; twinkeep encrypt --key $KEY m")?;
    cluster.until_caught_up().await?;
    let [a1, b1] = [cluster.node("a1")?, cluster.node("b1")?].map(|node| node.client_address);
    let peer = cluster.node("b1")?.peer_address;
    cluster.succeeds(&format!(
        "nft 'add table ip cut; add chain ip cut in {{ type filter hook input priority 0; }}
              add rule ip cut in ip daddr {} tcp dport {} drop'
         twinkeep --endpoint {a1} key rotate $KEY",
        peer.ip(),
        peer.port()
    ))?;
    let ran = cluster.shell(&format!("twinkeep --endpoint {b1} --timeout 3s rewrap m.twinkeep"))?;
    ensure!(ran.code == 5, "{ran:?}");
    Ok(())
}
