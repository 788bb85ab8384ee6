//! `twinkeep init` saves its one-time output or initializes no cluster: without the shares, the
//! cluster could never be unsealed again.

use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use twinkeep_tests::{Cluster, program};

/// Longest time until a fresh node opens its socket, and until `init` has written its first file.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A node that belongs to no cluster yet. It is killed when this is dropped.
struct Fresh {
    process: Child,
    socket: PathBuf,
    folder: TempDir,
}

impl Fresh {
    /// Replaces a node of a cluster with a fresh node that has the same configuration.
    fn instead_of(cluster: &Cluster, name: &str) -> anyhow::Result<Self> {
        Self::configured(cluster, name, |line| !line.starts_with("cluster-id"))
    }

    /// As [`Self::instead_of`], with only some lines of that configuration.
    fn configured(
        cluster: &Cluster,
        name: &str,
        keeps: impl Fn(&str) -> bool,
    ) -> anyhow::Result<Self> {
        let node = cluster.node(name)?;
        cluster.kill([node])?;
        let folder = TempDir::new()?;
        let (had, data) = (cluster.data(node), folder.path().join("data"));
        fs::DirBuilder::new().mode(0o700).create(&data)?;
        let config = fs::read_to_string(cluster.path(name).join("twinkeepd.toml"))?;
        let config = config.replace(&had.display().to_string(), &data.display().to_string());
        let config: String = config
            .lines()
            .filter(|line| keeps(line))
            .fold(String::new(), |text, line| text + line + "\n");
        let path = folder.path().join("twinkeepd.toml");
        fs::write(&path, config)?;
        let process = Command::new(program("twinkeepd")?)
            .args(["run", "--config"])
            .arg(path)
            .stderr(fs::File::create(folder.path().join("messages"))?)
            .spawn()?;
        let fresh = Self { process, socket: data.join("admin.sock"), folder };
        fresh.until("the node opens its socket", || fresh.socket.exists())?;
        Ok(fresh)
    }

    fn until(&self, what: &str, came: impl Fn() -> bool) -> anyhow::Result<()> {
        let began = Instant::now();
        while !came() {
            let printed =
                || fs::read_to_string(self.folder.path().join("messages")).unwrap_or_default();
            ensure!(began.elapsed() < WAIT_MAX, "timed out: {what}\n{}", printed());
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Runs `init` in a shell, after the command `before`.
    fn init(&self, before: &str, operators: &[String; 2], out: &Path) -> anyhow::Result<Child> {
        let [ann, bob] = operators;
        Command::new("sh")
            .args(["-c", &format!("{before} exec \"$@\""), "sh"])
            .arg(program("twinkeep")?)
            .args([
                "init",
                "--operator",
                &format!("ann={ann}"),
                "--operator",
                &format!("bob={bob}"),
            ])
            .arg("--socket")
            .arg(&self.socket)
            .arg("--out")
            .arg(out)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .context("cannot run `twinkeep init`")
    }
}

impl Drop for Fresh {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn init_saves_its_one_time_output_or_initializes_no_cluster() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let fresh = Fresh::instead_of(&cluster, "a1")?;
    let operator = |name: &str| -> anyhow::Result<String> {
        let file = fresh.folder.path().join(name).display().to_string();
        Ok(cluster.twinkeep(&["operator", "key", "--out", &file])?.trim().to_owned())
    };
    let operators = [operator("ann.age")?, operator("bob.age")?];
    let out = fresh.folder.path().join("ceremony");

    // No file can grow beyond 4 KiB there: as on a full disk, a write fails.
    let full = fresh.init("trap '' XFSZ; ulimit -f 8;", &operators, &out)?.wait_with_output()?;
    let printed = String::from_utf8(full.stderr)?;
    ensure!(!full.status.success() && printed.contains("has no room"), "a full disk: {printed}");
    ensure!(fs::read_dir(&out)?.next().is_none(), "a refused `init` left files");

    let init = fresh.init("", &operators, &out)?;
    fresh.until("`init` writes the administrator's key", || out.join("admin.key").exists())?;
    let pid = Pid::from_raw(init.id().try_into()?).context("no process")?;
    kill_process(pid, Signal::INT)?;
    let ended = init.wait_with_output()?;
    let printed = String::from_utf8(ended.stderr)?;
    ensure!(
        ended.status.success() && printed.contains("initialization is in progress"),
        "interrupted: {printed}"
    );
    let shares = (1..=5).map(|number| format!("share-{number}.txt"));
    for name in ["admin.pem", "endpoint-root.pem", "recovery-bundle"]
        .map(str::to_owned)
        .into_iter()
        .chain(shares)
    {
        let file = fs::read(out.join(&name)).with_context(|| format!("{name} is not kept"))?;
        ensure!(!file.is_empty(), "{name} is empty");
    }

    // A node that is configured to join the existing cluster is initialized by mistake.
    let joining = Fresh::configured(&cluster, "b1", |line| !line.starts_with("pass-file"))?;
    let other = joining.folder.path().join("ceremony");
    let refused = joining.init("", &operators, &other)?.wait_with_output()?;
    let printed = String::from_utf8(refused.stderr)?;
    ensure!(
        !refused.status.success() && printed.contains("node.cluster-id"),
        "a second cluster: {printed}"
    );
    Ok(())
}
