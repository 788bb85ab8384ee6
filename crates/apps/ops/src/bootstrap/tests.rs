use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use twinkeep_files::text::from_toml;

use super::cluster_file::{ClusterFile, Hosts};
use super::host::{Host, quote};
use super::output_dir::OutputDir;

pub(super) fn key(number: u8) -> String {
    format!("age1{}:{}", "q".repeat(58), hex::encode([number; 32]))
}

fn toml_blocks(page: &str) -> impl Iterator<Item = &str> {
    page.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next())
}

/// Returns the cluster file of the install guide.
pub(super) fn guide() -> String {
    let page = include_str!("../../../../../docs/operations/install-cluster.md");
    let text = toml_blocks(page).next().unwrap().to_owned();
    (1..=3).fold(text, |text, number| text.replacen("age1…:…", &key(number), 1))
}

/// Returns that file with the `[hosts]` section of the reference.
fn guide_with_hosts() -> String {
    let page = include_str!("../../../../../docs/reference/cluster-file.md");
    guide() + toml_blocks(page).find(|block| block.starts_with("[hosts]")).unwrap()
}

#[test]
fn documented_host_settings_are_the_defaults() {
    let documented = ClusterFile::parse(&guide_with_hosts()).unwrap().hosts;
    assert_eq!(format!("{documented:?}"), format!("{:?}", Hosts::default()));
}

#[test]
fn settings_reach_the_nodes_that_they_apply_to() {
    let own =
        r#""A1.example", listen = "::", peer-port = 9, config.metrics.address = "127.0.0.1:1""#;
    let text = guide()
        .replace("from-peers = false", "from-peers = true\ncredential = \"unseal\"")
        .replace("\"10.66.1.11\"", own)
        .replace("10.66.3.0/24", "fd00::/64")
        .replace("10.66.3.11", "fd00::5");
    let cluster = ClusterFile::parse(&text).unwrap();
    for (node, section, key, expected) in [
        ("a1", "node", "peer-address", Some("\"a1.example:9\"")),
        ("a1", "node", "client-listen-address", Some("\"[::]:7100\"")),
        ("a1", "metrics", "address", Some("\"127.0.0.1:1\"")),
        ("b1", "metrics", "address", Some("\"10.66.2.11:7102\"")),
        ("b1", "node", "client-listen-address", None),
        ("b1", "unseal", "from-peers", Some("true")),
        ("b1", "unseal", "credential", Some("\"unseal\"")),
        ("b1", "outbound", "allow", Some("[\"s3.example.com:443\"]")),
        ("b1", "https", "address", Some("\"10.66.2.11:7103\"")),
        ("b1", "dns", "address", Some("\"10.66.2.11:7104\"")),
        ("w", "https", "address", None),
        ("w", "node", "peer-address", Some("\"[fd00::5]:7101\"")),
        ("w", "unseal", "from-peers", None),
        ("w", "outbound", "allow", None),
    ] {
        let config: toml::Table =
            from_toml(&cluster.node_config(&cluster.nodes[node]).unwrap()).unwrap();
        let found = config.get(section).and_then(|table| table.get(key)).map(ToString::to_string);
        assert_eq!(found.as_deref(), expected, "{node}: {section}.{key}");
    }
}

#[test]
fn bad_files_are_refused_by_key() {
    let (top, b2) = ("timing-profile = \"default\"", "\"10.66.2.12\"");
    for (from, to, expected) in [
        (top, "timing = 1", "line 2: unknown field `timing`"),
        (top, "timing-profile = \"far\"", "timing-profile: "),
        (top, "approvals = 1", "approvals: use 2 to"),
        (top, "approvals = 4", "approvals: use 2 to"),
        (top, "vpc = \"My VPC\"", "vpc: "),
        ("kms.internal", "a b", "domain: "),
        (top, "freshness-lease-ms = 5", "freshness-lease-ms: use 1000"),
        (top, "preferred-zone = \"w\"", "preferred-zone: "),
        (top, "hosts.shell = []", "hosts.shell: "),
        (top, "hosts.data-dir = \"data\"", "hosts.data-dir: use an absolute path"),
        ("[config]", "[config]\nnode.zone = \"b\"", "config.node: this section is generated"),
        (&key(2), &key(1), "operators.bob: ann has the same key"),
        (&key(2), "AGE-SECRET-KEY-1QQ", "operators.bob: expected the public key"),
        ("from-peers = false", "shares = 2", "unseal.threshold: "),
        ("from-peers = false", "shares = 17", "unseal.shares: "),
        ("10.66.2.0/24", "10.66.0.0/16", "zones.b.cidr overlaps that of zone a"),
        ("10.66.2.0/24", "10.66.2.1/24", "use 10.66.2.0/24"),
        ("10.66.2.0/24\"", "10.66.2.0/24\", vswitch = \"vsw-a\"", "zones.b.vswitch"),
        ("b2 =", "b1 =", "duplicate key"),
        ("b2 =", "\"b 2\" =", "a node's name"),
        ("zone = \"w\"", "zone = \"x\"", "nodes.w: zone `x` is not in [zones]"),
        (b2, "\"10.66.1.13\"", "nodes.b2: address 10.66.1.13 is outside"),
        (b2, "\"10.66.2.11\"", "already used by b1"),
        (b2, "\"10.66.2.12:7100\"", "ports go in client-port"),
        (b2, "\"b2\", peer-port = 7100", "already used by b2"),
        (b2, "\"b2\", host = \"-v\"", "nodes.b2: host: "),
        (b2, "\"b2\", host = \"two words\"", "nodes.b2: host: "),
        (b2, "\"b2\", role = \"witness\"", "needs a third site"),
        ("w = { zone", "# w = { zone", "zone a has 2 of 4 voters"),
        (", role = \"witness\"", "", "two zones, not 3"),
        ("\"witness\"", "\"witness\", learner = true", "a witness must vote"),
        ("\"b\", address = \"10.66.2.12\"", "\"a\", address = \"a3\"", "zone a has 3 of 5 voters"),
    ] {
        let error =
            format!("{:#}", ClusterFile::parse(&guide().replacen(from, to, 1)).expect_err(to));
        assert!(error.contains(expected) && !error.contains("SECRET"), "{to}: {error}");
    }
}

#[test]
fn one_zone_has_one_voter_or_at_least_three_and_no_witness() {
    let parse = |omitted: &[&str]| {
        let text = guide().replace("\"b\", address = \"10.66.2.1", "\"a\", address = \"10.66.1.2");
        let omit = |text: String, name| text.replace(&format!("\n{name} = {{ zone"), "\n#");
        ClusterFile::parse(&omitted.iter().fold(text, omit)).map_err(|error| error.to_string())
    };
    assert_eq!(parse(&["a2", "b1", "b2", "w"]).unwrap().nodes.len(), 1);
    assert_eq!(parse(&["b2", "w"]).unwrap().nodes.len(), 3);
    assert!(parse(&["b1", "b2", "w"]).unwrap_err().contains("with two voters"));
    assert!(parse(&["b1", "b2"]).unwrap_err().contains("nodes.w: a witness decides"));
}

#[tokio::test]
async fn login_output_is_ignored_and_failures_never_show_standard_output() {
    for (shell, expected) in [
        ("printf Welcome; exec sh", "log of a1"),
        ("echo SECRET; echo refused >&2; exit 255", "refused (`sh`, exit status: 255)"),
        ("echo SECRET", "must start `sh` and pass standard input"),
        ("head -n -1 | sh", "exit status: 2"),
        ("exec yes", "over 2 MiB"),
    ] {
        let hosts =
            format!("[hosts]\nshell = ['sh', '-c', '{shell}']\nlogs = 'echo log of {{node}}'");
        let cluster = ClusterFile::parse(&(guide() + &hosts)).unwrap();
        let text = match (Host { cluster: &cluster, node: &cluster.nodes["a1"] })
            .run("show_log", &[])
            .await
        {
            Ok(results) => results.require("log").unwrap().to_owned(),
            Err(error) => format!("{error:#}"),
        };
        assert!(text.contains(expected) && !text.contains("SECRET"), "{shell}: {text}");
    }
}

#[test]
fn output_directory_is_exclusive_and_loses_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let refusal = |name| OutputDir::open(folder.path().join(name)).err().unwrap().to_string();
    let out = OutputDir::open(folder.path().join("prod")).unwrap();
    assert!(refusal("prod").contains("another bootstrap"));
    assert!(refusal(".").contains("contains other files"));
    for (text, is_written) in [("first", true), ("first", true), ("second", false)] {
        assert_eq!(out.write_once(&out.path("shares/1"), text).is_ok(), is_written);
    }
    assert_eq!(out.read("shares/1").unwrap().unwrap(), "first");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn shell_reads_quoted_text_unchanged(text in "['\"\\\\$`*; \n#ä]{0,12}") {
        let script = format!("printf %s {}", quote(&text));
        let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
        prop_assert_eq!(output.stdout, text.into_bytes());
    }

    #[test]
    fn edited_file_is_refused_or_yields_valid_toml(
        at in 0..guide_with_hosts().len(),
        edit in "[ -~\n]{0,2}",
    ) {
        let mut text = guide_with_hosts();
        text.replace_range(at..=at, &edit);
        if let Ok(cluster) = ClusterFile::parse(&text) {
            for node in cluster.nodes.values() {
                let config: toml::Table = from_toml(&cluster.node_config(node).unwrap()).unwrap();
                prop_assert_eq!(config["node"]["zone"].as_str(), Some(node.zone.as_str()));
            }
        }
    }
}

#[test]
fn differing_operators_become_the_options_of_operator_change() {
    use twinkeep_client::v1::{DescribeRootResponse, RootOperator};

    let cluster = ClusterFile::parse(&guide()).unwrap();
    let operator = |(name, key): (&String, &String)| RootOperator {
        name: name.clone(),
        public_key: key.clone(),
    };
    let mut root = DescribeRootResponse {
        operators: cluster.operators.iter().map(operator).collect(),
        approvals_min: u32::try_from(cluster.approvals()).unwrap(),
        ..Default::default()
    };
    assert_eq!(super::operators::change_options(&cluster, &root), [""; 0]);

    let RootOperator { name, public_key } = root.operators[0].clone();
    root.operators[0].public_key = key(8);
    root.operators.push(RootOperator { name: "zed".to_owned(), public_key: key(9) });
    root.approvals_min += 1;
    assert_eq!(
        super::operators::change_options(&cluster, &root).join(" "),
        format!(
            "--add {name}={public_key} --remove {name} --remove zed --threshold {}",
            cluster.approvals()
        )
    );
}
