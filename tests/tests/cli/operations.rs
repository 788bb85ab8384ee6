//! Runs the commands of the incident and maintenance pages and the runbook
//! ([`PAGES`]) on clusters with the failure that a section describes, and compares the output.
//!
//! | in the runbook | meaning |
//! |---|---|
//! | ` ```sh runs=loss ` | the scenario `loss` runs the block, blocks of one scenario in their order |
//! | `on=b2` | on that node's machine: `systemctl`, `journalctl` and the paths are that node's |
//! | `on=b1,b2` | on each of these machines, in order |
//! | `then-healthy` | afterwards, the status must report that every node is up |
//! | `until` | repeated until it prints the expected output |
//! | `approved` | two operators approve `heal.order` once it is there, and their approvals are pasted in |
//! | `fails=5` | its last command exits with that code |
//! | ` ```sh not-run="why" ` | nothing runs it |
//! | ` ```text ` after a block | the expected output; `…` is anything in a line, a line of `…` alone any lines |
//!
//! Runs of spaces compare equal, because column widths depend on the content. The runbook describes
//! the cluster of docs/operations/install-cluster.md; [`Workstation`] maps its addresses, files and
//! names to this cluster's. `systemctl` starts and stops a node's process through its pid file.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Signal, kill_process};
use tempfile::TempDir;
use tokio::time::sleep;
use twinkeep_client::v1::{self, Durability, ReplicationMode};
use twinkeep_tests::{Cluster, Node, program};

macro_rules! page {
    ($path:literal) => {
        ($path, include_str!(concat!("../../../", $path)))
    };
}

/// A scenario that spans pages runs in this order.
const PAGES: [(&str, &str); 12] = [
    page!("docs/operations/incidents.md"),
    page!("docs/operations/prepare.md"),
    page!("docs/operations/disk-failures.md"),
    page!("docs/operations/expired-certificates.md"),
    page!("docs/operations/stolen-credentials.md"),
    page!("docs/operations/quorum-loss.md"),
    page!("docs/reference/recovery.md"),
    page!("docs/reference/snapshot-files.md"),
    page!("docs/operations/maintenance.md"),
    page!("docs/reference/manual-setup.md"),
    page!("docs/reference/drill.md"),
    page!("docs/runbook.md"),
];
/// The scenario names, in the order of the tests below.
const SCENARIOS: [&str; 21] = [
    "setup",
    "look",
    "alerts",
    "leak",
    "node",
    "zone",
    "witness",
    "minority",
    "rolling",
    "drain",
    "seal",
    "socket",
    "caller",
    "old-disk",
    "damaged",
    "replace",
    "replace-witness",
    "recovery",
    "power-cut",
    "save",
    "restore",
];
/// Longest wait for a block marked `until` to print the expected output.
const UNTIL_MAX: Duration = Duration::from_secs(60);
/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// A block of commands.
#[derive(Debug, Clone)]
struct Block {
    page: &'static str,
    line: usize,
    info: String,
    commands: String,
    /// The expected output, if the runbook shows it.
    printed: Option<String>,
}

impl Block {
    fn attribute(&self, name: &str) -> Option<&str> {
        let rest = self.info.split_once(&format!("{name}="))?.1;
        match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').map(|(value, _)| value),
            None => rest.split(' ').next(),
        }
    }

    fn is(&self, mark: &str) -> bool {
        self.info.split(' ').any(|word| word == mark)
    }

    /// Returns one block for each machine, and then the status check of `then-healthy`.
    fn steps(self) -> Vec<Self> {
        let machines = self.attribute("on").unwrap_or_default();
        let on = |machine: &str| Self {
            info: self.info.replace(&format!("on={machines}"), &format!("on={machine}")),
            ..self.clone()
        };
        let mut steps: Vec<_> = machines.split(',').map(on).collect();
        if self.is("then-healthy") {
            steps.push(Self {
                info: format!("sh runs={} until", self.attribute("runs").unwrap_or_default()),
                commands: "twinkeep cluster watch --count 1\n".to_owned(),
                printed: Some("…  every node is up, and any one zone may be lost\n".to_owned()),
                ..self
            });
        }
        steps
    }
}

/// Returns the command blocks of all pages, each with its expected output.
fn blocks() -> Vec<Block> {
    PAGES
        .into_iter()
        .flat_map(|(page, book)| blocks_of(page, book))
        .flat_map(Block::steps)
        .collect()
}

fn blocks_of(page: &'static str, book: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    let mut lines = book.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let Some(info) = line.strip_prefix("```").filter(|info| !info.is_empty()) else { continue };
        let body = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != "```");
        let body = body.fold(String::new(), |text, line| text + line + "\n");
        match info.split(' ').next() {
            Some("sh") => blocks.push(Block {
                page,
                line: number + 1,
                info: info.to_owned(),
                commands: body,
                printed: None,
            }),
            Some("text") => {
                if let Some(last) = blocks.last_mut().filter(|block| block.printed.is_none()) {
                    last.printed = Some(body);
                }
            }
            _ => {}
        }
    }
    blocks
}

/// Tells whether a line matches the runbook's: `…` matches any text, and runs of spaces compare
/// equal.
fn line_matches(shown: &str, line: &str) -> bool {
    let squeeze = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let (shown, line) = (squeeze(shown), squeeze(line));
    let mut parts = shown.split('…').map(str::trim);
    let Some(mut rest) = line.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let parts: Vec<_> = parts.collect();
    let Some((last, middle)) = parts.split_last() else { return rest.is_empty() };
    for part in middle {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}

/// Tells whether lines match the runbook's; a line with only `…` matches any number of lines.
fn lines_match(shown: &[&str], lines: &[&str]) -> bool {
    match (shown.split_first(), lines.split_first()) {
        (None, None) => true,
        (Some((&"…", later)), _) => {
            (0..=lines.len()).any(|skipped| lines_match(later, &lines[skipped..]))
        }
        (Some((first, later)), Some((line, rest))) => {
            line_matches(first, line) && lines_match(later, rest)
        }
        _ => false,
    }
}

fn matches(shown: &str, printed: &str) -> bool {
    lines_match(&shown.lines().collect::<Vec<_>>(), &printed.lines().collect::<Vec<_>>())
}

/// The operator's environment: a directory with the files that the runbook names, and scripts that
/// replace systemd.
struct Workstation {
    home: TempDir,
    cluster: Cluster,
}

/// Replaces systemd on the machine of `$NODE`.
const SYSTEMCTL: &str = r#"#!/bin/bash
set -e
folder="$CLUSTER/$NODE"
# An unreaped process stays a zombie, and holds its ports while it has other threads.
is_there() {
  [ -d "/proc/$1" ] &&
    { ! grep -q ') Z ' "/proc/$1/stat" || [ "$(ls "/proc/$1/task" | wc -l)" -gt 1 ]; } 2>/dev/null
}
stop() {
  pid=$(cat "$folder/pid")
  kill -TERM "$pid" 2>/dev/null || return 0
  while is_there "$pid"; do sleep 0.05; done
}
start() {
  setsid twinkeepd run --config "$folder/twinkeepd.toml" </dev/null >>"$folder/messages.log" 2>&1 &
  echo $! >"$folder/pid"
}
case "$1" in stop) stop ;; start) start ;; restart) stop; start ;; *) exit 1 ;; esac
"#;
/// Approves as both operators, and pipes the approvals into the command that follows.
const APPROVALS: &str = "rm -f heal.order
{
  timeout 30 sh -c 'until [ -s heal.order ]; do sleep 0.05; done'
  twinkeep operator approve --key ann.age --name ann heal.order
  twinkeep operator approve --key bob.age --name bob heal.order
} 2>/dev/null | ";
/// Replaces the journal of the machine of `$NODE`: `journalctl -t twinkeepd -o cat -n LINES`.
const JOURNALCTL: &str = "#!/bin/bash\ntail -n \"${@: -1}\" \"$CLUSTER/$NODE/messages.log\"\n";

impl Workstation {
    async fn new() -> anyhow::Result<Self> {
        let cluster = Cluster::start().await?;
        let workstation = Self { home: tempfile::tempdir()?, cluster };
        let programs = workstation.file("bin");
        fs::create_dir(&programs)?;
        for (name, text) in [("systemctl", SYSTEMCTL), ("journalctl", JOURNALCTL)] {
            fs::write(programs.join(name), text)?;
            fs::set_permissions(programs.join(name), fs::Permissions::from_mode(0o755))?;
        }
        for (caller, folder, name) in [("app", "ops", "ops"), ("admin", "admin", "admin")] {
            fs::create_dir(workstation.file(folder))?;
            for ending in ["pem", "key"] {
                let from = workstation.cluster.path("callers").join(format!("{caller}.{ending}"));
                fs::copy(from, workstation.file(folder).join(format!("{name}.{ending}")))?;
            }
            let root = workstation.cluster.path("callers/endpoint-root.pem");
            fs::copy(root, workstation.file(folder).join("endpoint-root.pem"))?;
        }
        for (ours, theirs) in [
            ("operator-1.age", "ann.age"),
            ("operator-2.age", "bob.age"),
            ("operator-1.age", "operator-1.age"),
            ("operator-2.age", "operator-2.age"),
            ("passphrase", "share-1.txt"),
            ("callers/recovery-bundle", "recovery-bundle"),
        ] {
            fs::copy(workstation.cluster.path(ours), workstation.file(theirs))?;
        }
        workstation.runs("setup").await?;
        workstation.cluster.until_mode(ReplicationMode::Sync).await?;
        Ok(workstation)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    /// Replaces the runbook's names with this cluster's.
    fn translate(&self, text: &str, on: Option<&Node>) -> String {
        let mut names = BTreeMap::new();
        for (node, address) in
            [("a1", "10.66.1.11"), ("a2", "10.66.1.12"), ("b1", "10.66.2.11"), ("b2", "10.66.2.12")]
        {
            let ours = self.cluster.node(node).map(|node| node.client_address.to_string());
            names.insert(format!("{address}:7100"), ours.unwrap_or_default());
        }
        names.insert("--name ann".to_owned(), "--name operator-1".to_owned());
        names.insert("--name bob".to_owned(), "--name operator-2".to_owned());
        names.insert("operator ann".to_owned(), "operator operator-1".to_owned());
        names.insert("operator bob".to_owned(), "operator operator-2".to_owned());
        names.insert("of ann, bob".to_owned(), "of operator-1, operator-2".to_owned());
        if let Some(node) = on {
            let folder = self.cluster.path(&node.name).display().to_string();
            names.insert("/var/lib/twinkeep".to_owned(), format!("{folder}/data"));
            names.insert(
                "/etc/twinkeep/twinkeepd.toml".to_owned(),
                format!("{folder}/twinkeepd.toml"),
            );
            names.insert("/etc/twinkeep/node.pass".to_owned(), format!("{folder}/pass.toml"));
        }
        names.iter().fold(text.to_owned(), |text, (theirs, ours)| text.replace(theirs, ours))
    }

    fn run(&self, block: &Block) -> anyhow::Result<Output> {
        let on = block.attribute("on").map(|name| self.cluster.node(name)).transpose()?;
        let ours = program("twinkeep")?;
        let ours =
            ours.parent().context("the program has no parent directory")?.display().to_string();
        let path = format!("{}:{ours}:/usr/bin:/bin:/usr/sbin:/sbin", self.file("bin").display());
        let mut shell = Command::new("bash");
        // An operator sees standard error together with standard output.
        let pasted = if block.is("approved") { APPROVALS } else { "" };
        let commands =
            self.translate(&format!("exec 2>&1\nset -e\n{pasted}{}", block.commands), on);
        shell.args(["-c", &commands]).current_dir(self.home.path()).env_clear();
        shell.envs([("PATH", path.as_str()), ("TERM", "dumb"), ("COLUMNS", "200")]);
        shell.env("HOME", self.home.path()).env("CLUSTER", self.cluster.path("."));
        shell.env("NODE", on.map_or("", |node| node.name.as_str()));
        Ok(shell.output()?)
    }

    /// Runs a scenario's blocks and compares what they print.
    async fn runs(&self, scenario: &str) -> anyhow::Result<()> {
        self.runs_with(scenario, &[]).await
    }

    /// As [`Self::runs`], with substituted names, for a section that is repeated with another node.
    async fn runs_with(&self, scenario: &str, names: &[(&str, &str)]) -> anyhow::Result<()> {
        let named = |text: &str| {
            names.iter().fold(text.to_owned(), |text, (book, here)| text.replace(book, here))
        };
        for block in blocks().iter().filter(|b| b.attribute("runs") == Some(scenario)) {
            let about = format!("{}:{}, scenario {scenario}", block.page, block.line);
            let block = Block {
                page: block.page,
                line: block.line,
                info: named(&block.info),
                commands: named(&block.commands),
                printed: block.printed.as_deref().map(named),
            };
            self.check(&block).await.context(about)?;
        }
        println!("{scenario}: matches the runbook");
        Ok(())
    }

    async fn check(&self, block: &Block) -> anyhow::Result<()> {
        let fails: i32 = block.attribute("fails").unwrap_or("0").parse()?;
        let on = block.attribute("on").map(|name| self.cluster.node(name)).transpose()?;
        let began = Instant::now();
        loop {
            let output = self.run(block)?;
            let printed = String::from_utf8_lossy(&output.stdout).into_owned();
            let shown = block.printed.as_ref().map(|shown| self.translate(shown, on));
            let is_as_shown = shown.as_ref().is_none_or(|shown| matches(shown, &printed));
            if is_as_shown && output.status.code() == Some(fails) {
                return Ok(());
            }
            if !block.is("until") || began.elapsed() > UNTIL_MAX {
                let shown = shown.unwrap_or_default();
                bail!(
                    "{}\nprinted, with {}:\n{printed}\nthe runbook shows:\n{shown}",
                    block.commands,
                    output.status
                );
            }
            sleep(PAUSE).await;
        }
    }

    async fn healthy(&self) -> anyhow::Result<()> {
        self.cluster.until_mode(ReplicationMode::Sync).await.map(|_| ())
    }

    /// Creates a key, and returns the durability that the response reports.
    async fn durability(&self) -> anyhow::Result<Durability> {
        let client = self.cluster.client("app")?.with_deadline(UNTIL_MAX);
        Ok(client.create_key(self.cluster.new_key()?).await?.durability())
    }

    /// Waits until a new key is durable in every zone. A busy machine can make a zone lag for a
    /// moment.
    async fn until_every_zone(&self) -> anyhow::Result<()> {
        twinkeep_tests::until(async || {
            let durability = self.durability().await?;
            ensure!(durability == Durability::EveryZone, "{durability:?}");
            Ok(())
        })
        .await
    }

    /// Uses the first key through any node.
    async fn keys_work(&self) -> anyhow::Result<()> {
        let key_id = self.cluster.first_key()?;
        let plaintext = b"3 a.m.".to_vec().into();
        let request = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
        self.cluster.client("app")?.encrypt(request).await.context("keys cannot be used")?;
        Ok(())
    }

    fn lose(&self, names: &[&str]) -> anyhow::Result<()> {
        let nodes = names.iter().map(|name| self.cluster.node(name));
        self.cluster.kill(nodes.collect::<anyhow::Result<Vec<_>>>()?)
    }

    /// Removes a node's passphrase file from its configuration, so that it has to be unsealed by
    /// hand.
    fn takes_shares(&self, name: &str) -> anyhow::Result<()> {
        let path = self.cluster.path(name).join("twinkeepd.toml");
        let text = fs::read_to_string(&path)?;
        let kept = text.split("\n[unseal]").next().context("an empty configuration")?;
        Ok(fs::write(&path, kept)?)
    }
}

#[test]
fn every_runbook_command_is_run_or_has_a_reason_not_to_be() -> anyhow::Result<()> {
    let blocks = blocks();
    ensure!(!blocks.is_empty(), "the runbook has no commands");
    for block in &blocks {
        let place = format!("{}:{}", block.page, block.line);
        match (block.attribute("runs"), block.attribute("not-run")) {
            (Some(name), None) => {
                ensure!(SCENARIOS.contains(&name), "{place}: there is no scenario {name}");
                ensure!(
                    !block.is("until") || block.printed.is_some(),
                    "{place}: `until` needs an expected output"
                );
            }
            (None, Some(why)) => ensure!(!why.is_empty(), "{place}: why is it not run?"),
            _ => bail!("{place}: say runs=<scenario> or not-run=\"<why>\": {}", block.info),
        }
    }
    for scenario in SCENARIOS {
        let mut all = blocks.iter().filter_map(|block| block.attribute("runs"));
        ensure!(
            all.any(|name| name == scenario),
            "the runbook has no block for the scenario {scenario}"
        );
    }
    Ok(())
}

#[test]
fn output_comparison_ignores_variable_parts() {
    assert!(matches("… silent: 4; …zone a\n", "2026-01-01  x  silent: 4; stop without zone a\n"));
    assert!(matches("NODE RESULT\n10:1 sealed\n", "NODE    RESULT\n10:1    sealed\n"));
    assert!(matches("…\nlast\n", "one\ntwo\nlast\n") && matches("…\nlast\n", "last\n"));
    assert!(!matches("… silent: 4\n", "silent: 4, 5\n"));
    assert!(!matches("sealed\n", "unsealed\n") && !matches("one\n", "one\ntwo\n"));
    assert!(!matches("one\ntwo\n", "one\n") && !matches("a … b … b\n", "a b\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn losses_of_nodes_zones_and_the_witness_follow_the_runbook() -> anyhow::Result<()> {
    let workstation = Workstation::new().await?;
    workstation.runs("look").await?;
    workstation.runs("alerts").await?;
    workstation.cluster.twinkeep(&[
        "--as",
        "admin",
        "access",
        "grant",
        "billing",
        "--role",
        "KEY_USER",
        "--cluster-wide",
    ])?;
    let stolen =
        workstation.cluster.client("app")?.create_key(workstation.cluster.new_key()?).await?;
    let stolen = stolen.key.context("the response has no key")?.key_id;
    // The runbook's commands may call any node.
    workstation.cluster.until_caught_up().await?;
    workstation.runs_with("leak", &[("key-…", &stolen)]).await?;

    workstation.lose(&["b2"])?;
    workstation.keys_work().await?;
    workstation.until_every_zone().await.context("a node is lost")?;
    workstation.runs("node").await?;

    workstation.healthy().await?;
    workstation.lose(&["b1", "b2"])?;
    workstation.keys_work().await?;
    ensure!(workstation.durability().await? == Durability::SingleZone, "a zone is lost");
    workstation.runs("zone").await?;

    workstation.healthy().await?;
    workstation.lose(&["w"])?;
    workstation.keys_work().await?;
    workstation.until_every_zone().await.context("the witness is lost")?;
    workstation.runs("witness").await?;

    // Move leadership to zone a, as in the runbook.
    workstation.healthy().await?;
    workstation.cluster.twinkeep(&["zone", "drain", "b"])?;
    workstation.cluster.twinkeep(&["zone", "undrain", "b"])?;
    workstation.lose(&["b1", "b2", "w"])?;
    workstation.keys_work().await?;
    let hurried = workstation.cluster.client("app")?.with_deadline(Duration::from_secs(1));
    let created = hurried.create_key(workstation.cluster.new_key()?).await;
    ensure!(created.is_err(), "a write succeeded without a majority");
    workstation.runs("minority").await?;
    workstation.healthy().await?;
    workstation.until_every_zone().await.context("all nodes are back")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_from_permanent_loss_of_a_zone_and_the_witness_follows_the_runbook()
-> anyhow::Result<()> {
    let workstation = Workstation::new().await?;
    workstation.cluster.twinkeep(&["zone", "drain", "b"])?;
    workstation.cluster.twinkeep(&["zone", "undrain", "b"])?;
    workstation.durability().await?;
    workstation.lose(&["b1", "b2", "w"])?;
    workstation.keys_work().await?;
    workstation.runs("recovery").await?;
    workstation.keys_work().await?;
    workstation.durability().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn power_cuts_and_the_loss_of_every_disk_follow_the_runbook() -> anyhow::Result<()> {
    let workstation = Workstation::new().await?;
    workstation.lose(&["a1", "a2", "b1", "b2", "w"])?;
    workstation.cluster.start_all()?;
    workstation.runs("power-cut").await?;
    workstation.keys_work().await?;

    workstation.runs("save").await?;
    workstation.lose(&["a1", "a2", "b1", "b2", "w"])?;
    workstation.runs("restore").await?;
    workstation.keys_work().await?;
    workstation.durability().await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn planned_work_seals_certificates_and_disks_follow_the_runbook() -> anyhow::Result<()> {
    let workstation = Workstation::new().await?;
    workstation.takes_shares("a2")?;
    workstation.runs("rolling").await?;
    workstation.healthy().await?;
    workstation.runs("drain").await?;

    workstation.healthy().await?;
    workstation.runs("seal").await?;
    let a2 = workstation.cluster.node("a2")?;
    let pid = workstation.cluster.pid(a2).context("a2 does not run")?;
    kill_process(pid, Signal::TERM)?;
    while workstation.cluster.pid(a2).is_some() {
        sleep(PAUSE).await;
    }
    fs::remove_file(workstation.cluster.data(a2).join("endpoint.pem"))?;
    workstation.runs("socket").await?;
    // The runbook's `ops` already has this role. Until now, the test used another caller in its
    // place.
    workstation.cluster.twinkeep(&[
        "--as",
        "admin",
        "access",
        "grant",
        "ops",
        "--role",
        "OPERATOR",
        "--cluster-wide",
    ])?;
    workstation.cluster.until_caught_up().await?;
    workstation.runs("caller").await?;

    // The disk of b1 is rolled back, and its newest copy still exists.
    workstation.healthy().await?;
    let b1 = workstation.cluster.node("b1")?;
    let old = workstation.file("old");
    let pid = workstation.cluster.pid(b1).context("b1 does not run")?;
    kill_process(pid, Signal::STOP)?;
    let copied = copy(&workstation.cluster.data(b1), &old);
    kill_process(pid, Signal::CONT)?;
    copied?;
    workstation.healthy().await?;
    for _ in 0..10 {
        workstation.durability().await?;
    }
    sleep(Duration::from_millis(500)).await;
    workstation.lose(&["b1"])?;
    let data = workstation.cluster.data(b1);
    fs::rename(&data, data.with_extension("newest"))?;
    fs::rename(&old, &data)?;
    workstation.runs("old-disk").await?;

    // The disks of b2 and of the witness are dead.
    workstation.healthy().await?;
    workstation.lose(&["b2", "w"])?;
    workstation.runs("replace").await?;
    workstation.runs("replace-witness").await?;
    workstation.keys_work().await?;
    workstation.until_every_zone().await.context("all are replaced")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_nodes_refuse_to_serve_and_are_healed_by_the_runbook() -> anyhow::Result<()> {
    let workstation = Workstation::new().await?;
    let (b1, witness) = (workstation.cluster.node("b1")?, workstation.cluster.node("w")?);
    let first_key = workstation.cluster.first_key()?;
    // A start writes the state into table files.
    workstation.cluster.until_caught_up().await?;
    workstation.lose(&["b1"])?;
    workstation.cluster.start_all()?;
    workstation.lose(&["b1"])?;
    flip_a_bit_in_each(&workstation.cluster.data(b1).join("state/db-00000001"), "sst")?;
    workstation.runs("damaged").await?;
    let request =
        v1::EncryptRequest { key_id: first_key, plaintext: "x".into(), ..Default::default() };
    // A node can vote before it has its first freshness lease.
    let client = workstation.cluster.client_at("app", b1)?;
    twinkeep_tests::until(async || Ok(client.encrypt(request.clone()).await?))
        .await
        .context("the new node lacks the key")?;

    workstation.lose(&["w"])?;
    flip_a_bit_in_each(&workstation.cluster.data(witness).join("log/db"), "log")?;
    workstation
        .runs_with("damaged", &[("=b1", "=w"), ("node 3", "node 5"), ("node 6", "node 7")])
        .await?;
    workstation.healthy().await?;
    workstation.until_every_zone().await.context("all are healed")?;

    // A second run has nothing to do. With an empty disk and a running node's configuration, it
    // removes no node.
    let config =
        |node: &str| workstation.cluster.path(node).join("twinkeepd.toml").display().to_string();
    ensure!(workstation.cluster.twinkeep(&["heal", &config("b1")])?.contains("nothing to heal"));
    let (b2, empty) = (workstation.cluster.node("b2")?, workstation.file("empty"));
    fs::DirBuilder::new().mode(0o700).create(&empty)?;
    let own = workstation.cluster.data(b2).display().to_string();
    let copied = fs::read_to_string(config("b2"))?.replace(&own, &empty.display().to_string());
    fs::write(workstation.file("copied.toml"), copied)?;
    let refused = workstation
        .cluster
        .twinkeep(&["heal", &workstation.file("copied.toml").display().to_string()]);
    ensure!(refused.is_err_and(|error| error.to_string().contains("responding from elsewhere")));
    Ok(())
}

/// Flips a bit near the start of each file with this extension in a directory.
fn flip_a_bit_in_each(folder: &Path, kind: &str) -> anyhow::Result<()> {
    for file in fs::read_dir(folder)? {
        let path = file?.path();
        let mut bytes = fs::read(&path)?;
        if path.extension().is_some_and(|own| own == kind) && bytes.len() > 20 {
            bytes[20] ^= 1;
            fs::write(path, bytes)?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn permanently_lost_zone_is_rebuilt_by_the_runbook() -> anyhow::Result<()> {
    let workstation = Workstation::new().await?;
    workstation.lose(&["b1", "b2"])?;
    ensure!(workstation.durability().await? == Durability::SingleZone, "a zone is lost");
    workstation.runs("replace").await?;
    workstation.healthy().await?;
    workstation.until_every_zone().await.context("zone b has one node")?;
    let next = [
        ("remove 4", "remove 3"),
        ("node 4", "node 3"),
        ("=b2", "=b1"),
        ("b2.order", "b1.order"),
        ("node 6", "node 7"),
        ("promote 6", "promote 7"),
        ("6     data", "7     data"),
    ];
    workstation.runs_with("replace", &next).await?;
    workstation.runs("look").await?;
    workstation.keys_work().await
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status()?;
    ensure!(status.success(), "the disk was not copied");
    Ok(())
}
