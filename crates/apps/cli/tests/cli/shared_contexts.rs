//! The CLI and the Rust client select a context as `tests/vectors/contexts.json` says. The Python
//! client runs the same cases.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test, in helpers too")]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;
use std::{env, fs};

use serde_json::Value;
use twinkeep_client::contexts::{Config, Endpoint, Selector};
use twinkeep_core::id::ClusterId;
use twinkeep_pki::{Authority, Endpoints, Validity, pem};

const LAYOUT: &str = "snapshot-every = 1\nnode = [
    { name = 'a1', zone = 'a', witness = false, client-address = '127.0.0.1:9', \
      peer-address = '127.0.0.1:9', metrics-address = '127.0.0.1:9' },
    { name = 'w', zone = 'w', witness = true, client-address = '127.0.0.3:9', \
      peer-address = '127.0.0.3:9', metrics-address = '127.0.0.3:9' },
]";

fn vectors() -> Value {
    serde_json::from_str(include_str!("../../../../../tests/vectors/contexts.json")).unwrap()
}

fn cases() -> Vec<Value> {
    let cases = vectors()["selection"].as_array().unwrap().clone();
    assert!(cases.len() > 30);
    cases
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

/// Creates a case's files, and returns a command that runs among them.
fn command(program: impl AsRef<Path>, case: &Value, dir: &Path) -> Command {
    let pairs = |key: &str| case[key].as_object().cloned().unwrap_or_default();
    for (path, name) in pairs("files") {
        write(&dir.join(path), vectors()["texts"][name.as_str().unwrap()].as_str().unwrap());
    }
    if let Some(home) = case["dev"].as_str() {
        write(&dir.join(home).join("layout.toml"), LAYOUT);
        write(&dir.join(home).join("callers/app.pem"), "");
    }
    let mut command = Command::new(program.as_ref());
    command.env_clear().env("XDG_CONFIG_HOME", dir.join("config")).current_dir(dir);
    command.envs(pairs("environment").iter().map(|(name, value)| (name, text(value).unwrap())));
    command
}

fn expected(case: &Value) -> Config {
    let expect = &case["expect"];
    let path = |key: &str| text(&expect[key]).map(PathBuf::from);
    let endpoints = expect["endpoints"].as_array().cloned();
    let endpoints = endpoints.unwrap_or_else(|| vec!["a=127.0.0.1:9".into()]);
    Config {
        endpoints: endpoints
            .iter()
            .map(|one| Endpoint::parse(one.as_str().unwrap()).unwrap())
            .collect(),
        zone: text(&expect["zone"]),
        root: path("root"),
        certificate: path("certificate"),
        private_key: path("private_key"),
        token_file: path("token_file"),
        instance: text(&expect["instance"]),
    }
}

fn relative(mut config: Config, dir: &Path) -> Config {
    let Config { root, certificate, private_key, token_file, .. } = &mut config;
    for path in [root, certificate, private_key, token_file].into_iter().flatten() {
        *path = path.strip_prefix(dir).unwrap_or(path).to_owned();
    }
    config
}

/// Each case needs its own environment, so this test runs itself once for each.
#[test]
fn rust_client_selects_as_the_cases_say() {
    let Ok(case) = env::var("CONTEXT_CASE") else {
        for case in cases() {
            let dir = tempfile::tempdir().unwrap();
            let mut own =
                command(env::current_exe().unwrap(), &case, &dir.path().canonicalize().unwrap());
            own.arg("rust_client_selects_as_the_cases_say").env("CONTEXT_CASE", case.to_string());
            let out = String::from_utf8(own.output().unwrap().stdout).unwrap();
            assert!(out.contains("ok. 1 passed"), "{}: {out}", case["name"]);
        }
        return;
    };
    let case: Value = serde_json::from_str(&case).unwrap();
    let config = text(&case["config"]).map(PathBuf::from);
    let loaded = Selector { config, context: text(&case["context"]) }.load();
    match case["error"].as_str() {
        Some(words) => {
            let error = format!("{:#}", anyhow::Error::from(loaded.unwrap_err()));
            assert!(error.contains(words), "{error}");
        }
        None => {
            assert_eq!(relative(loaded.unwrap(), &env::current_dir().unwrap()), expected(&case))
        }
    }
}

#[test]
fn cli_selects_as_the_cases_say() {
    let validity = Validity::starting(1_800_000_000, Duration::from_secs(3600));
    let authority = Authority::<Endpoints>::create(ClusterId::from_bytes([7; 16]), validity);
    let root = pem::certificates(std::slice::from_ref(authority.unwrap().root()));
    for case in cases() {
        let (dir, name) = (tempfile::tempdir().unwrap(), &case["name"]);
        let run = |line: &str| -> Output {
            let mut cli = command(env!("CARGO_BIN_EXE_twinkeep"), &case, dir.path());
            for flag in ["config", "context"] {
                cli.args(text(&case[flag]).map(|value| format!("--{flag}={value}")));
            }
            cli.args(line.split(' ')).output().unwrap()
        };
        let words = text(&case["error"]).unwrap_or_else(|| {
            let mut shown: Value =
                serde_json::from_slice(&run("context show --output json").stdout).unwrap();
            shown.as_object_mut().unwrap().remove("name");
            let shown = relative(serde_json::from_value(shown).unwrap(), dir.path());
            // The output is the saved context. The credential in effect shows in the error below.
            let Config {
                endpoints, zone, root: root_file, instance, private_key, token_file, ..
            } = expected(&case);
            write(&dir.path().join(root_file.as_ref().unwrap()), &root);
            assert_eq!(
                (shown.endpoints, shown.zone, shown.root, shown.instance),
                (endpoints, zone, root_file, instance),
                "{name}"
            );
            token_file.or(private_key).unwrap().display().to_string()
        });
        let error = String::from_utf8(run("whoami").stderr).unwrap();
        assert!(error.contains(&words), "{name}: {error}");
    }
}
