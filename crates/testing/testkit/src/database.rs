//! Real PostgreSQL and MariaDB servers with TLS on loopback, driven through their own command-line
//! clients.

use std::fs::{self, File};
use std::io::{Seek as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use tempfile::TempDir;

/// An administrator with only the privileges that the guide lists.
pub const ADMIN: &str = "keeper";
/// The password of [`ADMIN`].
pub const ADMIN_PASSWORD: &str = "keeper-password";
/// The database in which accounts may create tables.
pub const DATABASE: &str = "shop";

const START_MAX: Duration = Duration::from_secs(60);
const CERTIFICATES: &str = "
    new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    $new -subj /CN=ca -keyout ca.key -out ca.pem
    $new -subj /CN=127.0.0.1 -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key -addext \
                            subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";

/// A database engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// PostgreSQL.
    Postgres,
    /// MariaDB.
    MariaDb,
}

impl Kind {
    /// Returns the engine's name in the CLI.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgresql",
            Self::MariaDb => "mariadb",
        }
    }

    /// Returns `PATH` and `LD_LIBRARY_PATH` for the engine's programs, or reports a skip.
    #[must_use]
    pub fn environment(self) -> Option<[(&'static str, String); 2]> {
        let root = self.unpacked();
        let postgres = |root: &Path| {
            let versions = fs::read_dir(root.join("usr/lib/postgresql")).ok()?.flatten();
            versions
                .map(|entry| entry.path().join("bin"))
                .filter(|bin| bin.join("postgres").exists())
                .max()
        };
        let programs = match self {
            Self::Postgres => postgres(&root).or_else(|| postgres(Path::new("/"))),
            Self::MariaDb => Some(root.join("usr/sbin")).filter(|bin| bin.exists()),
        };
        let Some(programs) = programs else {
            println!("skipped: needs {}, which `make test-full` installs", self.name());
            return None;
        };
        let (root, path) = (root.display(), std::env::var("PATH").unwrap_or_default());
        let lib = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
        Some([
            ("PATH", format!("{}:{root}/usr/bin:{path}", programs.display())),
            ("LD_LIBRARY_PATH", format!("{root}/{lib}:{root}/usr/{lib}")),
        ])
    }

    /// Returns the folder into which `scripts/setup` unpacks the packages.
    fn unpacked(self) -> PathBuf {
        let home = || std::env::home_dir().unwrap_or_default().join(".cache");
        std::env::var_os("XDG_CACHE_HOME")
            .map_or_else(home, PathBuf::from)
            .join("twinkeep")
            .join(self.name())
    }
}

/// A server that runs until it is dropped.
pub struct Database {
    kind: Kind,
    environment: [(&'static str, String); 2],
    folder: TempDir,
    port: u16,
    server: Option<Child>,
}

impl Database {
    /// Starts a server with [`DATABASE`] and [`ADMIN`]. Reports a skip if the engine is not
    /// installed.
    pub fn start(kind: Kind) -> Result<Option<Self>> {
        kind.environment().map(|environment| Self::start_in(kind, environment)).transpose()
    }

    /// As [`Self::start`], with PostgreSQL 17.
    pub fn start_postgres_17() -> Result<Option<Self>> {
        let programs = Kind::Postgres.unpacked().with_file_name("postgresql-17").join("bin");
        if !programs.exists() {
            println!("skipped: needs PostgreSQL 17, which `make test-full` installs");
            return Ok(None);
        }
        let path = format!("{}:{}", programs.display(), std::env::var("PATH")?);
        Self::start_in(Kind::Postgres, [("PATH", path), ("LD_LIBRARY_PATH", String::new())])
            .map(Some)
    }

    /// Starts an asynchronous replica with the same certificate. Restarts a MariaDB primary.
    pub fn start_replica(&mut self) -> Result<Self> {
        let mut replica = Self::stopped(self.kind, self.environment.clone())?;
        let (from, port) = (self.folder.path().display().to_string(), self.port);
        run(&mut replica.command("sh -e"), &format!("cp -p {from}/*.pem {from}/*.key ."))?;
        if self.kind == Kind::Postgres {
            let copy = format!("pg_basebackup -D data -R -N -c fast -U root -h {from} -p {port}");
            run(&mut replica.command(&copy), "")?;
            replica.restart()?;
            return Ok(replica);
        }
        let position = self.sql(
            "GRANT REPLICATION SLAVE ON *.* TO replica IDENTIFIED BY 'replica';
             SELECT @@gtid_binlog_pos; SHUTDOWN",
        )?;
        self.server.take().context("the server is stopped")?.wait()?;
        run(&mut replica.command(&format!("cp -a {from}/data .")), "")?;
        self.restart()?;
        replica.restart()?;
        replica.sql(&format!(
            "SET GLOBAL gtid_slave_pos = '{position}';
             CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {port}, MASTER_USER = \
             'replica',
                 MASTER_PASSWORD = 'replica', MASTER_USE_GTID = slave_pos;
             START SLAVE"
        ))?;
        Ok(replica)
    }

    /// Exchanges the addresses of two servers, as a failover moves a virtual address.
    pub fn swap_addresses(&mut self, other: &mut Self) -> Result<()> {
        self.stop().and(other.stop())?;
        std::mem::swap(&mut self.port, &mut other.port);
        self.restart().and(other.restart())
    }

    /// Returns the engine.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.kind
    }

    fn stopped(kind: Kind, environment: [(&'static str, String); 2]) -> Result<Self> {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        Ok(Self { kind, environment, folder: TempDir::new()?, port, server: None })
    }

    fn start_in(kind: Kind, environment: [(&'static str, String); 2]) -> Result<Self> {
        let mut this = Self::stopped(kind, environment)?;
        run(&mut this.command("sh -e"), CERTIFICATES)?;
        this.initialize()?;
        this.restart()?;
        this.sql(&match kind {
            Kind::Postgres => format!(
                "CREATE ROLE {ADMIN} LOGIN CREATEROLE PASSWORD '{ADMIN_PASSWORD}';
                 GRANT CREATE ON SCHEMA public TO PUBLIC"
            ),
            Kind::MariaDb => format!(
                "GRANT CREATE USER ON *.* TO {ADMIN} IDENTIFIED BY '{ADMIN_PASSWORD}';
                 GRANT SELECT ON mysql.* TO {ADMIN};
                 GRANT ALL ON {DATABASE}.* TO {ADMIN} WITH GRANT OPTION"
            ),
        })?;
        Ok(this)
    }

    fn initialize(&self) -> Result<()> {
        let script = format!("CREATE DATABASE {DATABASE};\n");
        if self.kind == Kind::Postgres {
            let initdb = "initdb -D data -U root -E UTF8 --no-locale --no-sync --auth-local=trust \
                          --auth-host=scram-sha-256";
            run(&mut self.unprivileged(initdb)?, "")?;
            return run(&mut self.unprivileged("postgres --single -F -D data postgres")?, &script)
                .map(drop);
        }
        fs::write(self.folder.path().join("extra.sql"), script)?;
        let mut install = self.mariadb("mariadb-install-db")?;
        install.args([
            "--force",
            "--skip-test-db",
            "--auth-root-authentication-method=normal",
            "--extra-file=extra.sql",
        ]);
        run(&mut install, "").map(drop)
    }

    /// Returns `127.0.0.1:PORT`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the path of the CA certificate.
    #[must_use]
    pub fn ca_file(&self) -> PathBuf {
        self.folder.path().join("ca.pem")
    }

    /// Returns the CA certificate.
    #[must_use]
    pub fn ca_pem(&self) -> String {
        fs::read_to_string(self.ca_file()).expect("`start` wrote it")
    }

    /// Returns the server's log, with every statement except those of [`Self::sql`].
    pub fn log(&self) -> Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.folder.path().join("server.log"))?).into())
    }

    /// Creates an account that may create tables in [`DATABASE`].
    pub fn create_account(&self, name: &str, password: &str) -> Result<()> {
        self.create_accounts(&[(name, password)])
    }

    /// Creates several accounts. The passwords must need no escaping.
    pub fn create_accounts(&self, accounts: &[(&str, &str)]) -> Result<()> {
        let statements = accounts.iter().map(|(name, password)| match self.kind {
            Kind::Postgres => format!(
                "CREATE ROLE \"{}\" LOGIN PASSWORD '{password}' ADMIN {ADMIN};\n",
                name.replace('"', "\"\"")
            ),
            Kind::MariaDb => format!(
                "GRANT ALL ON {DATABASE}.* TO `{}` IDENTIFIED BY '{password}';\n",
                name.replace('`', "``")
            ),
        });
        self.sql(&statements.collect::<String>()).map(drop)
    }

    /// Runs statements in [`DATABASE`] as the superuser, and returns the rows.
    pub fn sql(&self, statements: &str) -> Result<String> {
        let mut client = self.client("root");
        match self.kind {
            Kind::Postgres => {
                client.env("PGHOST", self.folder.path()).env("PGOPTIONS", "-c log_statement=none")
            }
            Kind::MariaDb => client.args([
                "--protocol=socket",
                "--socket=socket",
                "--init-command=SET sql_log_off=1",
            ]),
        };
        run(&mut client, statements)
    }

    /// Logs in over TLS, runs statements in [`DATABASE`], and returns the rows.
    pub fn sql_as(&self, account: &str, password: &str, statements: &str) -> Result<String> {
        let mut client = self.client(account);
        client.arg("--host=127.0.0.1");
        match self.kind {
            Kind::Postgres => client.envs([
                ("PGPASSWORD", password),
                ("PGSSLMODE", "verify-full"),
                ("PGSSLROOTCERT", "ca.pem"),
            ]),
            Kind::MariaDb => client
                .env("MYSQL_PWD", password)
                .args(["--ssl-ca=ca.pem", "--ssl-verify-server-cert"]),
        };
        run(&mut client, statements)
    }

    /// Stops the server without a clean shutdown.
    pub fn stop(&mut self) -> Result<()> {
        if self.server.is_some() {
            self.resume()?;
            // After SIGKILL, PostgreSQL's sessions would keep running.
            self.signal(if self.kind == Kind::Postgres { "QUIT" } else { "KILL" })?;
        }
        self.server.take().map(|mut server| server.wait()).transpose()?;
        Ok(())
    }

    /// Starts the server again on the same port, and waits until it accepts queries.
    pub fn restart(&mut self) -> Result<()> {
        self.stop()?;
        let folder = self.folder.path().display();
        let mut server = match self.kind {
            Kind::Postgres => self.unprivileged(&format!(
                "postgres -D data -h 127.0.0.1 -k {folder} --fsync=off --jit=off \
                 --log_statement=all --ssl=on --ssl_cert_file=../server.pem \
                 --ssl_key_file=../server.key"
            ))?,
            Kind::MariaDb => self.mariadb("mariadbd")?,
        };
        if self.kind == Kind::MariaDb {
            server.args(["--bind-address=127.0.0.1", "--general-log", "--log-bin=binlog"]);
            server.arg(format!("--server-id={}", self.port));
            let files = [
                ("socket", "socket"),
                ("general-log-file", "server.log"),
                ("ssl-cert", "server.pem"),
                ("ssl-key", "server.key"),
            ];
            server.args(files.map(|(option, file)| format!("--{option}={folder}/{file}")));
        }
        let log = File::options().create(true).append(true).open(format!("{folder}/server.log"))?;
        server.arg(format!("--port={}", self.port)).stdout(log.try_clone()?).stderr(log);
        self.server = Some(server.spawn()?);
        let started = Instant::now();
        while let Err(error) = self.sql("SELECT 1") {
            let is_running =
                self.server.as_mut().is_some_and(|server| matches!(server.try_wait(), Ok(None)));
            self.server.take_if(|_| !is_running);
            ensure!(is_running && started.elapsed() < START_MAX, "{error}\n{}", self.log()?);
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Freezes the server, so that new connections hang.
    pub fn pause(&self) -> Result<()> {
        self.signal("STOP")
    }

    /// Undoes [`Self::pause`].
    pub fn resume(&self) -> Result<()> {
        self.signal("CONT")
    }

    fn signal(&self, name: &str) -> Result<()> {
        let id = self.server.as_ref().context("the server is stopped")?.id();
        run(&mut self.command("sh"), &format!("kill -{name} {id}")).map(drop)
    }

    fn client(&self, account: &str) -> Command {
        let mut client = self.command(match self.kind {
            Kind::Postgres => "psql -XqAtw -v ON_ERROR_STOP=1",
            Kind::MariaDb => {
                "mariadb --no-defaults -Nr --binary-mode --default-character-set=utf8mb4"
            }
        });
        client.arg(format!("--port={}", self.port)).arg(format!("--user={account}")).arg(DATABASE);
        client
    }

    fn mariadb(&self, program: &str) -> Result<Command> {
        let mut command = self.unprivileged(&format!(
            "{program} --no-defaults --skip-name-resolve --innodb-use-native-aio=0 \
             --innodb-log-file-size=8M"
        ))?;
        command.arg(format!("--basedir={}/usr", self.kind.unpacked().display()));
        command.arg(format!("--datadir={}/data", self.folder.path().display()));
        Ok(command)
    }

    /// The servers refuse to run as root, so root runs them in a user namespace.
    fn unprivileged(&self, line: &str) -> Result<Command> {
        let is_root = self.folder.path().metadata()?.uid() == 0;
        Ok(self
            .command(&format!("{} {line}", if is_root { "unshare --map-user=65534" } else { "" })))
    }

    fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).current_dir(&self.folder).env_clear().envs(self.environment.clone());
        command.env("TMPDIR", self.folder.path());
        command
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        let _ = self.stop();
    }
}

fn run(command: &mut Command, input: &str) -> Result<String> {
    let mut stdin = tempfile::tempfile()?;
    stdin.write_all(input.as_bytes())?;
    stdin.rewind()?;
    let output =
        command.stdin(stdin).output().with_context(|| format!("cannot run {command:?}"))?;
    let [stdout, stderr] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{:?}: {stdout}{stderr}", command.get_program());
    Ok(stdout.trim().to_owned())
}
