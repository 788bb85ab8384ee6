//! Where this host keeps its files, and how its node runs: under systemd, or as a plain process.

use std::fs::{self, File, Permissions};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use ring::digest::{SHA256, digest};
use toml::Value;
use twinkeep_cli_base::system::programs::beside;
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_files::input;
use twinkeep_files::text::is_unsafe;
use twinkeep_sysmem::draft::{folder_of, open_folder};

use super::super::cluster_file::{ClusterFile, Hosts};
use super::super::host::quote;
use super::address::Address;
use super::{CLUSTER_FILE, NODE, ZONE, own_node, recovery, schedule};
use crate::work_dir::WorkDir;

const CREDENTIAL: &str = "twinkeep-unseal";
const CREDENTIAL_DIGEST: &str = "credential.sha256";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Systemd,
    /// The package on a host without systemd.
    Package,
    Volume {
        foreground: bool,
    },
}

pub(super) struct Layout {
    mode: Mode,
    user: String,
    config: PathBuf,
    data: PathBuf,
    /// The directory of the unseal credential, unless systemd provides it.
    credentials: PathBuf,
    pub(super) setup: PathBuf,
}

impl Layout {
    pub(super) fn new(
        volume: Option<&Path>,
        foreground: bool,
        only_renews: bool,
    ) -> anyhow::Result<Self> {
        let Some(volume) = volume else { return Self::package() };
        let volume = absolute(volume)?;
        ensure!(
            volume.to_str().is_some_and(|text| !text.contains(is_unsafe) && !text.contains('{')),
            Usage("--volume: use a UTF-8 path without `{` and control characters".to_owned())
        );
        let credentials = std::env::var_os("CREDENTIALS_DIRECTORY").filter(|path| !path.is_empty());
        let user = match only_renews {
            // The host may have no name for a container's user.
            true => rustix::process::geteuid().as_raw().to_string(),
            false => shell("id -un").context("the current user needs an entry in /etc/passwd")?,
        };
        Ok(Self {
            mode: Mode::Volume { foreground },
            user,
            data: volume.join("data"),
            credentials: absolute(credentials.unwrap_or_else(|| "/run/secrets".into()))?,
            setup: volume.join("setup"),
            config: volume,
        })
    }

    fn package() -> anyhow::Result<Self> {
        ensure!(
            rustix::process::geteuid().is_root(),
            Usage("run setup as root, or pass --volume to run the node as this user".to_owned())
        );
        let Hosts { user, config_dir, data_dir, .. } = Hosts::default();
        shell(&format!("id {user}")).context("install the package first, or pass --volume")?;
        let config = PathBuf::from(config_dir);
        Ok(Self {
            mode: if Path::new("/run/systemd/system").exists() {
                Mode::Systemd
            } else {
                Mode::Package
            },
            user,
            data: data_dir.into(),
            credentials: config.clone(),
            setup: config.join("setup"),
            config,
        })
    }

    pub(super) fn has_node(&self) -> bool {
        self.data.join("identity.toml").exists()
    }

    pub(super) fn is_systemd(&self) -> bool {
        self.mode == Mode::Systemd
    }

    pub(super) fn is_foreground(&self) -> bool {
        self.mode == Mode::Volume { foreground: true }
    }

    pub(super) fn volume(&self) -> Option<&Path> {
        matches!(self.mode, Mode::Volume { .. }).then_some(self.config.as_path())
    }

    pub(super) fn socket(&self) -> PathBuf {
        self.data.join("admin.sock")
    }

    pub(super) fn config_file(&self, name: &str) -> PathBuf {
        self.config.join(name)
    }

    pub(super) fn renewal_log(&self) -> PathBuf {
        self.volume().unwrap_or(Path::new("/var/log")).join("twinkeep-renew.log")
    }

    /// Tells whether systemd or a container runtime starts the node.
    pub(super) fn is_supervised(&self) -> bool {
        matches!(self.mode, Mode::Systemd | Mode::Volume { foreground: true })
            || fs::read("/proc/1/comm").is_ok_and(|name| name == b"twinkeepd\n")
    }

    /// Checks that the data of an earlier run and the credential that the user supplies are there.
    pub(super) fn check(&self, is_complete: bool) -> anyhow::Result<()> {
        ensure!(
            !is_complete || self.has_node(),
            "this host was set up, but {} has no node; mount its disk, or restore the backup with \
             --restore; see docs/operations/restore.md",
            shown(&self.data)
        );
        let Mode::Volume { .. } = self.mode else { return Ok(()) };
        let path = self.credentials.join(CREDENTIAL);
        self.check_credential(&path).with_context(|| {
            format!(
                "mount an unseal credential at {}, with the output of `openssl rand -hex 32`, \
                 mode 0400 and owner {}",
                shown(&path),
                rustix::process::geteuid().as_raw()
            )
        })
    }

    /// Refuses to create an unseal credential that a copy of the disk would include.
    pub(super) fn check_credential_is_protected(&self) -> anyhow::Result<()> {
        let has_tpm = || shell("echo test | systemd-creds encrypt --with-key=tpm2 - -").is_ok();
        let is_safe = match self.mode {
            // The user supplies it from outside the volume.
            Mode::Volume { .. } => true,
            Mode::Systemd => self.config.join(format!("{CREDENTIAL}.cred")).exists() || has_tpm(),
            Mode::Package => self.credentials.join(CREDENTIAL).exists(),
        };
        ensure!(
            is_safe,
            Usage(
                "this host has no TPM that systemd 250 or later can use, so a copy of its disk \
                 would include the credential that unseals the node, and open every key. To accept \
                 that, add `--allow-credential-on-disk`. To unseal with shares instead, see \
                 docs/operations/install-cluster.md"
                    .to_owned()
            )
        );
        Ok(())
    }

    /// Refuses a passphrase file that a copy of the volume would include.
    pub(super) fn check_outside(&self, passphrase_file: &Path) -> anyhow::Result<()> {
        let file = resolved(&absolute(passphrase_file)?);
        ensure!(
            [&self.config, &self.data].iter().all(|own| !file.starts_with(resolved(own))),
            Usage(format!(
                "--recovery-passphrase-file: the file must be outside {}, whose keys it protects",
                shown(&self.config)
            ))
        );
        Ok(())
    }

    fn check_credential(&self, path: &Path) -> anyhow::Result<()> {
        let (text, real) = (input::secret(path)?, path.canonicalize()?);
        let digits = text.trim();
        ensure!(
            digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()),
            "the file does not have 64 hexadecimal digits"
        );
        ensure!(real.metadata()?.permissions().mode() & 0o037 == 0, "others can access the file");
        ensure!(
            !self.config.canonicalize().is_ok_and(|volume| real.starts_with(volume)),
            "the file must be outside the volume, whose keys it protects"
        );
        Ok(())
    }

    /// Fails if the credential was replaced after the node enrolled, which a running node does not
    /// notice. The digest from the previous run identifies a credential that was only put back.
    pub(super) fn check_enrolled(
        &self,
        cluster: &ClusterFile,
        dir: &WorkDir,
    ) -> anyhow::Result<()> {
        let Some(name) = &cluster.unseal.credential else { return Ok(()) };
        let path = match self.mode {
            _ if cluster.unseal.create_credential => self.config.join(format!("{name}.cred")),
            Mode::Systemd => return Ok(()),
            _ => self.credentials.join(name),
        };
        let text = input::secret(&path).with_context(|| format!("cannot read {}", shown(&path)))?;
        let current = hex::encode(digest(&SHA256, text.trim().as_bytes()));
        let file = path.metadata()?;
        let enrolled =
            self.data.join("unseal-root-key").metadata().context("it is not enrolled")?;
        ensure!(
            (file.ctime(), file.ctime_nsec()) <= (enrolled.mtime(), enrolled.mtime_nsec())
                || dir.read(CREDENTIAL_DIGEST)?.as_ref() == Some(&current),
            "{} has changed; restore the previous credential, or restart the node and unseal it \
             once with the shares",
            shown(&path)
        );
        dir.write(&dir.path(CREDENTIAL_DIGEST), &current)
    }

    /// Refuses a copied or moved volume, whose files would start the node in the original
    /// directory.
    pub(super) fn check_not_moved(&self) -> anyhow::Result<()> {
        // A mistake in the cluster file must not keep a container from starting.
        let saved = || {
            let text = input::text(self.setup.join(CLUSTER_FILE)).ok()?;
            let cluster = ClusterFile::parse(&text).ok()?;
            Some(PathBuf::from(own_node(&cluster).ok()?.expand(&cluster.hosts.config_dir)))
        };
        let (Mode::Volume { .. }, Some(saved)) = (self.mode, saved()) else { return Ok(()) };
        ensure!(
            resolved(&saved) == resolved(&self.config),
            Usage(format!(
                "--volume: this volume was set up at {}; move, mount or link it there",
                shown(&saved)
            ))
        );
        Ok(())
    }

    /// Refuses a host with a node that setup did not create.
    pub(super) fn check_unused(&self) -> anyhow::Result<()> {
        let files = ["identity.toml", "twinkeepd.toml"].map(|name| self.config.join(name));
        for path in files.into_iter().chain([self.data.join("identity.toml")]) {
            ensure!(
                !path.exists(),
                "{} belongs to a node whose cluster file is not in {}; put that directory back, \
                 or use `twinkeep cluster bootstrap`",
                shown(&path),
                shown(&self.setup)
            );
        }
        Ok(())
    }

    /// Creates and locks setup's directory.
    pub(super) fn open(&self) -> anyhow::Result<WorkDir> {
        shell(&format!("umask 022; mkdir -p {}", word(&self.config)))?;
        let dir = WorkDir::open(self.setup.clone(), "setup")?;
        fs::set_permissions(&self.setup, Permissions::from_mode(recovery::FOLDER_MODE))?;
        Ok(dir)
    }

    /// Creates a directory for the node if it is missing, and checks that the node can write there.
    pub(super) fn provide_directory(&self, path: &Path) -> anyhow::Result<()> {
        let hidden = ["/home", "/root", "/tmp", "/var/tmp"];
        ensure!(
            self.mode != Mode::Systemd || !hidden.iter().any(|top| path.starts_with(top)),
            "the service cannot see {}; choose another directory",
            hidden.join(", ")
        );
        // A copy of the backup must not include the keys that decrypt it.
        for private in [&self.data, &self.setup] {
            let (backup, private) = (resolved(path), resolved(private));
            ensure!(
                !backup.starts_with(&private) && !private.starts_with(&backup),
                "choose a directory that neither contains nor is inside {}",
                shown(&private)
            );
        }
        let user = quote(&self.user);
        create_directory(path, &format!("mkdir -m 0700 \"$new\" && chown -h {user} \"$new\""))
            .with_context(|| format!("cannot create {}", shown(path)))?;
        let path = word(path);
        let tested = shell(&format!("{}test -w {path}", self.as_user())).ok();
        tested.map(drop).with_context(|| format!("give the user {user} write access to {path}"))
    }

    /// Returns the id of the user who owns a backup, unless the node can already write there.
    pub(super) fn foreign_owner(&self, backup: &File) -> Option<String> {
        let as_user = self.as_user();
        let script = format!(
            "test -d snapshots && ! {{ {as_user}test -w snapshots && \
             {{ test ! -e snapshot-log || {as_user}test -w snapshot-log; }}; }} && stat -c %u ."
        );
        shell_in(backup, &script).ok()
    }

    /// Gives a backup to a user, by default the node's. Changes nothing else in that directory.
    pub(super) fn give_backup(&self, backup: &File, user: Option<&str>) {
        let user = quote(user.unwrap_or(&self.user));
        // A network mount may refuse this. The checks that follow then name the directory.
        let _ =
            shell_in(backup, &format!("chown {user} . && chown -hR {user} snapshots snapshot-log"));
    }

    pub(super) fn start(&self, cluster: &ClusterFile) -> anyhow::Result<()> {
        let command = own_node(cluster)?.expand(&cluster.hosts.start);
        shell(&command).map(drop).context("cannot start the node")
    }

    pub(super) fn stop(&self, cluster: &ClusterFile) -> anyhow::Result<()> {
        let command = own_node(cluster)?.expand(&cluster.hosts.stop);
        shell(&command).map(drop).context("cannot stop the node")
    }

    /// Starts renewal and replaces this process with the node, or returns why that failed.
    pub(super) fn exec_node(&self) -> anyhow::Error {
        if let Err(error) = schedule::start_as_child(self) {
            say!("warning: setup's certificates will not be renewed: {error:#}");
        }
        let exec = || {
            fs::write(self.config.join("twinkeepd.pid"), std::process::id().to_string())?;
            let mut node = Command::new(beside("twinkeepd")?);
            node.args(["run", "--config"]).arg(self.config.join("twinkeepd.toml"));
            anyhow::Ok(node.env("CREDENTIALS_DIRECTORY", &self.credentials).exec())
        };
        exec().map_or_else(|error| error, Into::into).context("cannot run the node")
    }

    pub(super) fn cluster_file(
        &self,
        address: &Address,
        operators: &[String; 2],
        allow_credential_on_disk: bool,
    ) -> String {
        let listen = if address.host.contains(':') { "[{address}]" } else { "{address}" };
        format!(
            include_str!("cluster.toml.in"),
            operator_1 = operators[0],
            operator_2 = operators[1],
            credential = CREDENTIAL,
            create_credential = self.mode == Mode::Systemd,
            on_disk = match allow_credential_on_disk && self.mode == Mode::Systemd {
                true => "allow-credential-on-disk = true\n",
                false => "",
            },
            zone = ZONE,
            cidr = address.cidr,
            node = NODE,
            address = Value::from(address.host.as_str()),
            key_files =
                Value::Array(recovery::key_files(&self.setup).map(|path| text(&path)).into()),
            // Metrics have no authentication.
            metrics = if address.is_public() { "127.0.0.1" } else { listen },
            listen = listen,
            hosts = if self.mode == Mode::Systemd { String::new() } else { self.hosts() },
        )
    }

    /// Returns the `[hosts]` that run the node without systemd. A running node locks its data
    /// directory. The lock on its log lasts until the process has exited and freed its ports.
    fn hosts(&self) -> String {
        let [config, pid, log] =
            ["toml", "pid", "log"].map(|end| word(&self.config.join(format!("twinkeepd.{end}"))));
        let (data, credentials, user) = (word(&self.data), word(&self.credentials), &self.user);
        let (log, create_credential) = match self.mode {
            Mode::Volume { .. } => (log, String::new()),
            _ => (
                "/var/log/twinkeepd.log".to_owned(),
                format!(
                    "[ -s {credentials}/{CREDENTIAL} ] || od -vAn -N32 -tx1 /dev/urandom | tr -d \
                     ' \\n' |\n  install -m 0400 -o {user} /dev/stdin \
                     {credentials}/{CREDENTIAL}\nsync {credentials}/{CREDENTIAL} {credentials}\n"
                ),
            ),
        };
        let start = format!(
            "flock -n {data} true || exit 0\n{create_credential}export \
             CREDENTIALS_DIRECTORY={credentials}\n(flock -s 1; exec setsid {}twinkeepd run \
             --config {config}) </dev/null >>{log} 2>&1 &\necho $! >{pid}\n",
            self.as_user()
        );
        let signal = |name| {
            format!("pid=$(cat {pid}) && grep -qx twinkeepd /proc/$pid/comm && kill -{name} $pid")
        };
        // Stopping a container's node would also end the shell that must start it again.
        let stop = format!(
            "flock -n {data} true && exit\nif grep -qx 1 {pid}; then echo edit {config} and \
             restart the container >&2; exit 1; fi\n{} && flock -w 60 {data} flock -w 60 {log} \
             true\n",
            signal("TERM")
        );
        let settings = [
            ("user", user.as_str().into()),
            ("config-dir", text(&self.config)),
            ("data-dir", text(&self.data)),
            ("start", start.into()),
            ("stop", stop.into()),
            ("logs", format!("tail {log}").into()),
            ("reload", signal("HUP").into()),
        ];
        format!("\n[hosts]\n{}", settings.map(|(key, value)| format!("{key} = {value}\n")).concat())
    }

    /// Returns the prefix that runs a command as the node's user.
    fn as_user(&self) -> String {
        match self.mode {
            Mode::Volume { .. } => String::new(),
            _ => format!("setpriv --reuid {0} --regid {0} --init-groups ", self.user),
        }
    }
}

/// Creates a missing directory with a script that gets its name as `$new`, after its parents.
/// Another user's link cannot lead root elsewhere.
fn create_directory(path: &Path, script: &str) -> anyhow::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let name = Path::new(".").join(path.file_name().context("give the path without `..`")?);
    create_directory(folder_of(path), "mkdir -m 0755 \"$new\"")?;
    let parent = open_folder(folder_of(path))?.into();
    shell_in(&parent, &format!("new={}; {script}", word(&name))).map(drop)
}

/// Resolves links and `..` in the part of an absolute path that exists.
pub(super) fn resolved(path: &Path) -> PathBuf {
    let resolve = |top: &Path| {
        Some(top.canonicalize().ok()?.iter().chain(path.strip_prefix(top).ok()?).collect())
    };
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.to_owned())
}

fn word(path: &Path) -> String {
    quote(&path.to_string_lossy())
}

fn text(path: &Path) -> Value {
    path.to_string_lossy().into_owned().into()
}

fn shell(script: &str) -> anyhow::Result<String> {
    output_of(Command::new("sh").args(["-c", script]).current_dir("/"))
}

/// Runs a script in an open directory, whatever its path has come to name.
fn shell_in(directory: &File, script: &str) -> anyhow::Result<String> {
    let directory = format!("/proc/self/fd/{}", directory.as_raw_fd());
    output_of(Command::new("sh").args(["-c", script]).current_dir(directory))
}

/// Runs a command and returns its output, or its errors if it fails.
pub(super) fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.stdin(Stdio::null()).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{} ({})", errors.trim(), output.status);
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_creates_no_directory_through_another_users_link() {
        let top = tempfile::tempdir().unwrap();
        let [volume, real, link] = ["volume", "real", "link"].map(|name| top.path().join(name));
        fs::create_dir(&real).unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let layout = Layout::new(Some(&volume), false, true).unwrap();
        layout.provide_directory(&link.join("own/backup")).unwrap();
        assert_eq!(real.join("own/backup").metadata().unwrap().mode() & 0o777, 0o700);

        // Only root can give a link away.
        let is_given = std::os::unix::fs::lchown(&link, Some(4201), None).is_ok();
        assert_eq!(layout.provide_directory(&link.join("new/backup")).is_err(), is_given);
        assert_eq!(real.join("new").exists(), !is_given);
    }

    #[test]
    fn backup_changes_its_owner_even_if_its_path_has_become_a_link() {
        let top = tempfile::tempdir().unwrap();
        let [backup, moved, other] = ["backup", "moved", "other"].map(|name| top.path().join(name));
        for path in [&backup, &other] {
            fs::create_dir_all(path.join("snapshots")).unwrap();
        }
        let opened = File::open(&backup).unwrap();
        fs::rename(&backup, &moved).unwrap();
        std::os::unix::fs::symlink(&other, &backup).unwrap();
        assert!(shell_in(&opened, "pwd -P").unwrap().ends_with("/moved"));
        if rustix::process::geteuid().is_root() {
            Layout::new(Some(top.path()), false, true).unwrap().give_backup(&opened, Some("1"));
            let owners = [moved.join("snapshots"), moved, other.join("snapshots"), other];
            assert_eq!(owners.map(|path| path.metadata().unwrap().uid()), [1, 1, 0, 0]);
        }
    }
}
