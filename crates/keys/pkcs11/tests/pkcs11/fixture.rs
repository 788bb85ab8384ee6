//! A token for one test, with an endpoint and a connection.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime};
use std::{env, fs};

use tempfile::TempDir;
use tokio::runtime::Runtime;
use twinkeep_core::hsm::{Findings, HsmCiphertext};
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::KeySpec;
use twinkeep_crypto::conformance::Subject;
use twinkeep_crypto::{Call, Error, KeyTemplate, SoftwareBackend, random};
use twinkeep_envelope::SecretBytes;
use twinkeep_hsm_shim::SOFTHSM;
use twinkeep_pkcs11::{Credential, Installation, Pkcs11Backend, Target, survey};

pub(crate) const PIN: &str = "12345678";
/// Supervisors outlive the test that made a shared subject.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

pub(crate) type Shared = tokio::sync::OnceCell<(Subject, Fixture)>;

pub(crate) struct Fixture {
    pub(crate) vendor: &'static str,
    folder: TempDir,
    target: Target,
}

impl Fixture {
    pub(crate) fn softhsm() -> Self {
        Self::new("softhsm", SOFTHSM, "SOFTHSM2_CONF", |store| {
            format!("directories.tokendir = {}\n", store.display())
        })
    }

    /// SoftHSM with jobs in all sessions at once, as a device has them.
    pub(crate) fn device() -> Self {
        Self::with_quirks("")
    }

    /// The same with further lines in its quirks.
    pub(crate) fn with_quirks(lines: &str) -> Self {
        let fixture = Self::softhsm();
        let (file, quirks) =
            (fixture.folder.path().join("device.toml"), include_str!("../../quirks/softhsm.toml"));
        fs::write(&file, quirks.replace("computes-on-host = true", lines)).unwrap();
        fixture.with("\"softhsm\"", &format!("{file:?}"))
    }

    /// SoftHSM once more, where kryoptic has not built.
    pub(crate) fn kryoptic() -> Self {
        let cache =
            env::var("XDG_CACHE_HOME").unwrap_or_else(|_| env::var("HOME").unwrap() + "/.cache");
        let library = cache + "/twinkeep/libkryoptic-1.5.4.so";
        if !Path::new(&library).exists() {
            println!("skipped: kryoptic, which scripts/kryoptic has not built");
            return Self::softhsm();
        }
        Self::new("kryoptic", &library, "KRYOPTIC_CONF", |store| {
            format!(
                "[[slots]]\nslot = 1\ndbtype = \"sqlite\"\ndbargs = {:?}\n",
                store.join("token.sql")
            )
        })
    }

    fn new(
        vendor: &'static str,
        library: &str,
        variable: &str,
        config: fn(&Path) -> String,
    ) -> Self {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let (store, config_file) = (folder.path().join("store"), folder.path().join("token.conf"));
        fs::create_dir(&store).unwrap();
        fs::write(&config_file, config(&store)).unwrap();
        for step in [
            "--init-token --label test",
            &format!("--token-label test --login --init-pin --new-pin {PIN}"),
        ] {
            let mut tool = Command::new("pkcs11-tool");
            let ended = tool
                .args(["--module", library, "--so-pin", PIN])
                .args(step.split(' '))
                .env(variable, &config_file)
                .output()
                .unwrap();
            assert!(ended.status.success(), "{ended:?}");
        }
        let installation = Installation {
            agent: env!("CARGO_BIN_EXE_twinkeep-hsm-agent").into(),
            endpoints_dir: folder.path().into(),
        };
        let endpoints = vec!["test".parse().unwrap()];
        let target = Target {
            installation,
            instance: InstanceId::from_bytes([7; 16]),
            endpoints,
            security_domain: Vec::new(),
        };
        let fixture = Self { vendor, folder, target };
        // Tokens in software make RSA keys under a lock that all sessions share.
        let endpoint = format!(
            "library = {library:?}\nvendor = {vendor:?}\ntoken-label = \"test\"\nsessions = \
             4\nhang-limit = \"2m\"\n[environment]\n{variable} = {config_file:?}\n"
        );
        fs::write(fixture.endpoint_file(), endpoint).unwrap();
        fixture
    }

    pub(crate) fn endpoint_file(&self) -> PathBuf {
        self.folder.path().join("test.toml")
    }

    /// Returns the objects of a SoftHSM token, each of which is a file beside the token's own.
    pub(crate) fn objects(&self) -> Vec<PathBuf> {
        self.files()
            .filter(|file| file.extension().is_some_and(|ending| ending == "object"))
            .filter(|file| !file.ends_with("token.object"))
            .collect()
    }

    /// Returns when SoftHSM last wrote the token's own file, as it does in each login.
    pub(crate) fn token_written_at(&self) -> SystemTime {
        let file = self.files().find(|file| file.ends_with("token.object")).unwrap();
        file.metadata().unwrap().modified().unwrap()
    }

    fn files(&self) -> impl Iterator<Item = PathBuf> {
        let within = |folder| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        within(self.folder.path().join("store")).flat_map(within)
    }

    /// Changes a piece of the endpoint's file.
    pub(crate) fn with(self, old: &str, new: &str) -> Self {
        let text = fs::read_to_string(self.endpoint_file()).unwrap();
        assert!(text.contains(old));
        fs::write(self.endpoint_file(), text.replace(old, new)).unwrap();
        self
    }

    /// Gives the user of a SoftHSM token another PIN.
    pub(crate) fn change_pin(&self, new: &str) {
        let ended = self.pkcs11_tool(&["--change-pin", "--new-pin", new]);
        assert!(ended.status.success(), "{ended:?}");
    }

    /// Runs `pkcs11-tool` as the user of a SoftHSM token.
    pub(crate) fn pkcs11_tool(&self, arguments: &[&str]) -> Output {
        Command::new("pkcs11-tool")
            .args(["--module", SOFTHSM, "--token-label", "test", "--login", "--pin", PIN])
            .args(arguments)
            .env("SOFTHSM2_CONF", self.folder.path().join("token.conf"))
            .output()
            .unwrap()
    }

    /// Adds a second way to the same token.
    pub(crate) fn with_second_choice(mut self) -> Self {
        fs::copy(self.endpoint_file(), self.folder.path().join("second.toml")).unwrap();
        self.target.endpoints.push("second".parse().unwrap());
        self
    }

    pub(crate) async fn survey(
        &self,
        password: &str,
        probe: Option<&HsmCiphertext>,
    ) -> Result<Findings, Error> {
        survey(
            soon(),
            &self.target,
            &credential(password),
            probe,
            Arc::new(SoftwareBackend::new()?),
        )
        .await
    }

    pub(crate) fn connect_as(&self, findings: &Findings) -> Pkcs11Backend {
        Pkcs11Backend::connect(
            &self.target,
            findings,
            &credential(PIN),
            Arc::new(SoftwareBackend::new().unwrap()),
            RUNTIME.handle(),
        )
    }

    pub(crate) async fn connect(&self) -> Pkcs11Backend {
        self.connect_as(&self.survey(PIN, None).await.unwrap())
    }
}

pub(crate) async fn subject(shared: &'static Shared, fixture: fn() -> Fixture) -> &'static Subject {
    let make = async || {
        let fixture = fixture();
        (Subject::new(fixture.connect().await).await, fixture)
    };
    &shared.get_or_init(make).await.0
}

pub(crate) fn soon() -> Call {
    Call::within(Duration::from_secs(120))
}

pub(crate) fn template(spec: KeySpec) -> KeyTemplate {
    let id = random::bytes(16).unwrap()[..].try_into().unwrap();
    KeyTemplate {
        key_id: KeyId::from_bytes(id),
        version: KeyVersionNumber::FIRST,
        version_id: KeyVersionId::from_random(id),
        spec,
        usage: spec.usages()[0],
    }
}

pub(crate) async fn until(what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(40), "never: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn credential(password: &str) -> Arc<Credential> {
    Arc::new(Credential::new("kmsuser", SecretBytes::copy_of(password.as_bytes())))
}
