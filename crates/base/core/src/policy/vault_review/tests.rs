use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn acl(engine: MountEngine, written: Vec<(String, &str)>) -> VaultAcl {
    let rules = written.into_iter().map(|(path, name)| (path, name.parse().into_iter().collect()));
    VaultAcl { mount: "m".parse().unwrap(), engine, rules: rules.collect() }
}

fn rules(pattern: &'static str) -> impl Strategy<Value = Vec<(String, &'static str)>> {
    let capability = prop::sample::select(vec!["list", "update", "deny"]);
    let pattern = pattern.prop_filter("is refused", |text: &String| !text.contains("+*"));
    prop::collection::vec((pattern, capability), 1..7)
}

fn is_withheld(acl: &VaultAcl, capability: Capability, path: &str) -> bool {
    acl.grants_in_vault(capability, path) && !acl.grants(capability, path)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn review_finds_a_withheld_list_if_there_is_one(written in rules("[m+](/[ab+]){0,3}/?\\*?")) {
        let acl = acl(MountEngine::Kv1, written);
        let (mut folders, mut level) = (Vec::new(), vec!["m".to_owned()]);
        for _ in 0..=3 {
            let below =
                |path: &String| ["a", "b", "ax", "bx", "x"].map(|name| format!("{path}/{name}"));
            let next = level.iter().flat_map(below).collect();
            folders.append(&mut level);
            level = next;
        }
        let exists = folders.iter().any(|path| is_withheld(&acl, Capability::List, path));
        let withheld = acl.folders_where(|without, with| lists(without) && !lists(with));
        prop_assert_eq!(!withheld.unwrap().is_empty(), exists);
    }

    #[test]
    fn review_finds_a_withheld_hash_if_there_is_one(
        written in rules("[m+](/(sign|\\+)(/[ab+](/(sha1|\\+))?)?)?/?\\*?"),
    ) {
        let acl = acl(MountEngine::Transit, written);
        let mut paths = Vec::new();
        for verb in VERBS_WITH_HASH {
            for name in ["a", "b", "ax", "bx", "x"] {
                paths.extend(["sha1", "none"].map(|hash| format!("m/{verb}/{name}/{hash}")));
            }
        }
        let exists = paths.iter().any(|path| is_withheld(&acl, Capability::Update, path));
        prop_assert_eq!(!acl.withheld_hash_paths().is_empty(), exists);
    }
}

#[test]
fn review_of_too_many_wildcards_is_refused() {
    let many = (0..300).map(|number| (format!("m/+/{number}/*"), "list")).collect();
    assert_eq!(acl(MountEngine::Kv1, many).disputed_lists(), Err(TooManyWildcards));
}
