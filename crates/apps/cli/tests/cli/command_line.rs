//! The binary without a cluster: messages, exit codes, pipes.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test, in helpers too")]

use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rustls_pki_types::UnixTime;
use twinkeep_pki::{Authority, Endpoints, Validity, pem};

fn twinkeep(folder: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_twinkeep"));
    command.current_dir(folder).env("HOME", folder).args(arguments).stdin(Stdio::null());
    for name in ["TWINKEEP_CONFIG", "TWINKEEP_HOME", "TWINKEEP_LOG"] {
        command.env_remove(name);
    }
    command.output().unwrap()
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn without_a_cluster_the_message_says_how_to_get_one() {
    let folder = tempfile::tempdir().unwrap();
    let output = twinkeep(folder.path(), &["key", "list"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(said(&output).contains("`twinkeep dev up`"), "{}", said(&output));
}

#[test]
fn init_tells_bootstrap_by_its_exit_code_that_the_node_is_not_listening() {
    let folder = tempfile::tempdir().unwrap();
    let init = "init --socket admin.sock --out out --operator ann=key --operator bob=key";
    for (flag, code) in [(" --retryable", 5), ("", 1)] {
        let line = format!("{init}{flag}");
        let output = twinkeep(folder.path(), &line.split(' ').collect::<Vec<_>>());
        assert_eq!(output.status.code(), Some(code), "{}", said(&output));
    }
}

#[test]
fn usage_error_lists_valid_values_and_exits_with_2() {
    let folder = tempfile::tempdir().unwrap();
    let output = twinkeep(folder.path(), &["key", "create", "--spec", "DES"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(said(&output).contains("AES_256"), "{}", said(&output));
    let output = twinkeep(folder.path(), &["cluster", "remove", "4"]);
    assert_ne!(output.status.code(), Some(0));
    let output = twinkeep(folder.path(), &["--timeout", "0", "key", "list"]);
    assert_eq!(output.status.code(), Some(2), "{}", said(&output));
}

#[test]
fn common_guesses_lead_to_the_command_that_was_meant() {
    let folder = tempfile::tempdir().unwrap();
    for (line, meant) in [
        ("key delete orders", "key schedule-deletion"),
        ("instance delete shop", "instance release"),
        ("access list --key orders", "access who-can"),
    ] {
        let text = said(&twinkeep(folder.path(), &line.split(' ').collect::<Vec<_>>()));
        assert!(text.contains(meant) && !text.contains("delete-material"), "{text}");
    }
}

#[test]
fn lifetime_needs_a_unit() {
    let folder = tempfile::tempdir().unwrap();
    for (flag, words) in [
        ("--ttl 12h", "no cluster is configured"),
        ("--ttl 60", "with a unit"),
        ("--ttl=60", "with a unit"),
        ("--ttl 398d", "397d"),
    ] {
        let line = format!("access issue-certificate ann --out ann {flag}");
        let text = said(&twinkeep(folder.path(), &line.split(' ').collect::<Vec<_>>()));
        assert!(text.contains(words), "{flag}: {text}");
    }
}

#[test]
fn local_errors_are_json_on_standard_error() {
    let folder = tempfile::tempdir().unwrap();
    for (line, code, words) in [
        ("--output json key list", 1, "no cluster is configured"),
        ("key create --spec DES --output=json", 2, "AES_256"),
        ("key describe arn:aws:s3:::bucket --output json", 2, "ARN"),
    ] {
        let output = twinkeep(folder.path(), &line.split(' ').collect::<Vec<_>>());
        let document: serde_json::Value = serde_json::from_slice(&output.stderr).unwrap();
        assert!(output.stdout.is_empty() && output.status.code() == Some(code), "{output:?}");
        assert_eq!(document["error"]["exit_code"], code);
        assert!(document["error"]["message"].as_str().unwrap().contains(words), "{document}");
    }
}

#[test]
fn empty_key_does_not_turn_the_check_of_a_ciphertexts_key_off() {
    let folder = tempfile::tempdir().unwrap();
    for command in [
        "decrypt --key=",
        "crypto decrypt --key=",
        "crypto re-encrypt --to alias/new --from=",
        "crypto export-data-key --key=",
    ] {
        let output = twinkeep(folder.path(), &command.split(' ').collect::<Vec<_>>());
        assert_eq!(output.status.code(), Some(2), "{command}: {}", said(&output));
        assert!(said(&output).contains("the value is empty"), "{command}: {}", said(&output));
    }
}

#[test]
fn operator_key_is_never_sent_as_a_share() {
    let folder = configured("127.0.0.1:1");
    std::fs::write(folder.path().join("ann.age"), "# public key: age1q\nAGE-SECRET-KEY-1QQQQ\n")
        .unwrap();
    let arguments = ["--config", "twinkeep.toml", "unseal", "--from", "ann.age"];
    let output = twinkeep(folder.path(), &arguments);
    assert_eq!(output.status.code(), Some(1));
    assert!(said(&output).contains("cannot unseal a node"), "{}", said(&output));
    assert!(!said(&output).contains("QQQQ"), "{}", said(&output));
}

/// A folder with a configuration that trusts a root and names one address.
fn configured(address: &str) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let cluster = twinkeep_core::id::ClusterId::from_bytes([7; 16]);
    let validity =
        Validity::starting(UnixTime::now().as_secs(), std::time::Duration::from_secs(3600));
    let authority = Authority::<Endpoints>::create(cluster, validity).unwrap();
    let root = pem::certificates(std::slice::from_ref(authority.root()));
    std::fs::write(folder.path().join("root.pem"), root).unwrap();
    let text = format!("endpoints = [{{ address = \"{address}\" }}]\nroot = \"root.pem\"\n");
    std::fs::write(folder.path().join("twinkeep.toml"), text).unwrap();
    folder
}

/// Runs `put-jwt-issuer` with a rules file, against a node that never responds.
fn put_jwt_issuer(flags: &str, rules: &str) -> Output {
    let node = TcpListener::bind("127.0.0.1:0").unwrap();
    let folder = configured(&node.local_addr().unwrap().to_string());
    std::fs::write(folder.path().join("rules.json"), rules).unwrap();
    let command = format!(
        "--config twinkeep.toml --timeout 1 access put-jwt-issuer corp --audience a --rules-file \
         rules.json {flags}"
    );
    twinkeep(folder.path(), &command.split(' ').collect::<Vec<_>>())
}

#[test]
fn rules_file_that_would_lose_a_condition_is_refused() {
    for (claims, words) in [
        (r#"{"groups":"kms-admins","groups":"staff"}"#, "`groups` is given twice"),
        (r#"{"groups":{"all":[]}}"#, "`all` is empty"),
        (r#"{"groups":{"all":["a"],"any":["b"]}}"#, "a claim needs a pattern"),
        (r#"{"groups":["a","b"]}"#, "a claim needs a pattern"),
    ] {
        let rules = format!(r#"[{{"claims":{claims},"caller":"ops"}}]"#);
        let output = put_jwt_issuer("--issuer corp", &rules);
        assert_eq!(output.status.code(), Some(2), "{}", said(&output));
        assert!(said(&output).contains(words), "{}", said(&output));
    }
}

#[test]
fn fixed_keys_for_an_eks_issuer_are_refused() {
    for (issuer, is_refused) in [
        ("https://oidc.eks.eu-central-1.amazonaws.com/id/1", true),
        ("https://kubernetes.default.svc.cluster.local", false),
    ] {
        // The missing file ends the command before its call.
        let output = put_jwt_issuer(&format!("--issuer {issuer} --jwks-file missing.json"), "[]");
        assert_eq!(said(&output).contains("missing.json"), !is_refused, "{}", said(&output));
        assert_eq!(said(&output).contains("omit --jwks-file"), is_refused, "{}", said(&output));
    }
}

#[test]
fn unreachable_cluster_exits_with_5_and_a_hint() {
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let folder = configured(&free.to_string());
    let arguments = ["--config", "twinkeep.toml", "--timeout", "1", "key", "list"];
    let output = twinkeep(folder.path(), &arguments);
    assert_eq!(output.status.code(), Some(5), "{}", said(&output));
    assert!(said(&output).contains("refused"), "{}", said(&output));
    assert!(said(&output).contains("`twinkeep context show`"), "{}", said(&output));
}

#[test]
fn oversized_raw_plaintext_is_refused_before_any_call() {
    let folder = configured("127.0.0.1:1");
    std::fs::write(folder.path().join("big"), vec![7; 100 << 10]).unwrap();
    let arguments = ["--config", "twinkeep.toml", "encrypt", "--key", "key-00", "--base64", "big"];
    let output = twinkeep(folder.path(), &arguments);
    assert_eq!(output.status.code(), Some(1));
    assert!(said(&output).contains("larger than 64 KiB"), "{}", said(&output));
}

#[test]
fn configuration_with_an_unknown_field_is_refused_by_name() {
    let folder = configured("127.0.0.1:1");
    std::fs::write(folder.path().join("twinkeep.toml"), "endpoints = []\nsecret = \"x\"\n")
        .unwrap();
    let output = twinkeep(folder.path(), &["--config", "twinkeep.toml", "key", "list"]);
    assert!(said(&output).contains("secret") && said(&output).contains("twinkeep.toml"));
}

#[test]
fn closed_pipe_prints_no_error() {
    let mut child = Command::new(env!("CARGO_BIN_EXE_twinkeep"))
        .arg("--help")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert!(!said(&output).contains("panicked"), "{}", said(&output));
}

#[test]
fn audit_search_prints_its_range_and_refuses_a_future_start() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = format!("file://{}", folder.path().display());
    let search = |range: &[&str]| {
        let command = ["audit", "search", "--output", "json", "--bucket", bucket.as_str()];
        let output = twinkeep(folder.path(), &[&command[..], range].concat());
        assert!(output.stdout.is_empty(), "{output:?}");
        said(&output)
    };
    let past = search(&["--since", "2020-01-31T08:00:00+08:00", "--until", "2020-02-01"]);
    assert!(past.contains("from 2020-01-31T00:00:00Z until 2020-02-01T00:00:00Z"), "{past}");
    assert!(!past.contains("warning"), "{past}");
    let future = search(&["--since", "2999-12-31 13:00:00"]);
    assert!(future.contains("--since 2999-12-31T13:00:00Z is in the future"), "{future}");
    assert!(future.contains(r#""exit_code":2"#), "{future}");
}

#[test]
fn credentials_file_is_not_taken_for_a_secret() {
    let folder = tempfile::tempdir().unwrap();
    let bucket = format!("file://{}", folder.path().display());
    let search = |text: &str| {
        std::fs::write(folder.path().join("secret"), text).unwrap();
        let credential = ["--access-key-id", "AKID", "--secret-file", "secret"];
        let command = ["audit", "search", "--bucket", bucket.as_str()];
        twinkeep(folder.path(), &[command, credential].concat())
    };
    for (text, cause) in [
        (
            "[default]\naws_access_key_id = AKID\naws_secret_access_key = canary\n",
            "credentials file",
        ),
        ("\u{feff}Access key ID,Secret access key\r\nAKID,canary\r\n", "CSV"),
        ("\"AccessKey ID\";\"AccessKey Secret\"\n\"AKID\";\"canary\"\n", "CSV"),
        ("AKID,canary\n", "CSV"),
        ("export AWS_SECRET_ACCESS_KEY=canary\n", "credentials file"),
        ("{\n  \"SecretAccessKey\": \"canary\"\n}\n", "JSON"),
        ("\r\n", "empty"),
    ] {
        let output = search(text);
        assert_eq!(output.status.code(), Some(2), "{text}: {output:?}");
        assert!(said(&output).contains(cause) && !said(&output).contains("canary"), "{output:?}");
    }
    for secret in ["canary/+=\n", "SecretAccessKey1", "AKID-canary", "{can,ary}", "[can;ary]"] {
        assert!(said(&search(secret)).contains("cannot search the bucket"), "{secret}");
    }
}

#[test]
fn utf16_secret_value_gets_a_warning() {
    let folder = configured("127.0.0.1:1");
    std::fs::write(folder.path().join("value"), b"\xff\xfep\0w\0").unwrap();
    let options = ["--config", "twinkeep.toml", "--timeout", "1"];
    let command = ["secret", "put", "db", "--file", "value"];
    let output = twinkeep(folder.path(), &[&options[..], &command[..]].concat());
    assert!(said(&output).contains("warning: the value looks like UTF-16"), "{output:?}");
}
