//! The catalogs match each other and the code.

use std::collections::BTreeMap;
use std::path::Path;

use fluent_syntax::ast::{Entry, Expression, InlineExpression, Pattern, PatternElement};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

type Names = BTreeSet<String>;

fn variables(pattern: &Pattern<&str>, found: &mut Names) {
    for element in &pattern.elements {
        let PatternElement::Placeable { expression } = element else { continue };
        let inline = match expression {
            Expression::Inline(inline) => inline,
            Expression::Select { selector, variants } => {
                variants.iter().for_each(|variant| variables(&variant.value, found));
                selector
            }
        };
        match inline {
            InlineExpression::VariableReference { id } => found.extend([id.name.to_owned()]),
            InlineExpression::StringLiteral { .. } => {}
            other => panic!("only variables and literals are checked: {other:?}"),
        }
    }
}

/// Returns the variables of each message.
fn catalog(language: Language) -> BTreeMap<&'static str, Names> {
    let mut messages = BTreeMap::new();
    let parsed = fluent_syntax::parser::parse(CATALOGS[language as usize]);
    for entry in parsed.unwrap_or_else(|(rest, _)| rest).body {
        assert!(!matches!(entry, Entry::Junk { .. }), "{entry:?}");
        let Entry::Message(message) = entry else { continue };
        let (id, mut found) = (message.id.name, Names::new());
        variables(&message.value.unwrap(), &mut found);
        assert!(messages.insert(id, found).is_none(), "{id} is defined twice");
    }
    messages
}

/// Returns the code under a path of this crate, without its tests.
fn source(path: impl AsRef<Path>) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    if path.is_dir() {
        let files = path.read_dir().unwrap().map(|entry| entry.unwrap().path());
        return files.filter(|file| !file.ends_with("tests.rs")).map(source).collect();
    }
    std::fs::read_to_string(path).unwrap().split("mod tests {").next().unwrap().to_owned()
}

/// Returns the first argument of each call that starts with a literal, and the code after it.
fn calls<'a>(code: &'a str, start: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    code.match_indices(start)
        .filter(|(at, _)| !code[..*at].ends_with(char::is_alphanumeric))
        .filter_map(|(at, _)| {
            code[at + start.len()..].trim_start().strip_prefix('"')?.split_once('"')
        })
}

/// Returns the names in `, a = …, b = …)`.
fn arguments(code: &str) -> Names {
    let depths = code.chars().scan(0, |depth, c| {
        *depth += i32::from("([{".contains(c)) - i32::from(")]}".contains(c));
        (*depth >= 0).then_some((*depth, c))
    });
    let outer: String = depths.filter(|(depth, _)| *depth == 0).map(|(_, c)| c).collect();
    outer.split(',').filter_map(|one| Some(one.split_once('=')?.0.trim().to_owned())).collect()
}

#[test]
fn every_catalog_has_the_same_messages_and_variables() {
    let [english, chinese] = Language::ALL.map(catalog);
    for id in english.keys().chain(chinese.keys()) {
        // The English remedies are the doctor's own.
        if let Some(code) = id.strip_prefix("REMEDY_") {
            assert!(english.contains_key(format!("FINDING_{code}").as_str()), "{id}");
            continue;
        }
        // So are the nodes' messages.
        if id.starts_with("MISTAKE_") {
            continue;
        }
        assert_eq!(english.get(id), chinese.get(id), "{id}");
    }
}

#[test]
fn code_uses_exactly_the_messages_of_the_catalog() {
    let (code, english) = (source("src") + &source("templates"), catalog(Language::English));
    // Upper-case ids are looked up by `view::words`.
    let mut unused: BTreeSet<_> =
        english.keys().copied().filter(|id| id.starts_with(char::is_lowercase)).collect();
    for (id, rest) in calls(&code, "t!(") {
        assert_eq!(english.get(id), Some(&arguments(rest)), "{id}");
        unused.remove(id);
    }
    assert!(unused.is_empty(), "unused: {unused:?}");
}

#[test]
fn every_finding_of_the_doctor_has_a_title() {
    let checks = source("../doctor/src/checks");
    let codes: Vec<_> = calls(&checks, "warning(").chain(calls(&checks, "note(")).collect();
    assert!(codes.len() > 50);
    for (code, _) in codes {
        let id = format!("FINDING_{}", code.to_uppercase().replace('-', "_"));
        assert!(find(&id).is_some(), "add {id} to overview.ftl");
    }
}

#[tokio::test]
async fn messages_follow_the_requests_language() {
    let days = || [1_u32, 1500].map(|count| t!("days", count = count));
    assert_eq!(days(), ["1 day", "1,500 days"]);
    assert_eq!(Language::Chinese.scope(async { days() }).await, ["1 天", "1,500 天"]);
}

#[test]
fn switch_overrides_the_browsers_weights() {
    for (cookie, accepted, tag) in [
        ("", "", "en"),
        ("", "zh-CN,zh;q=0.9,en;q=0.8", "zh-CN"),
        ("", "de, en;q=0.5, ZH-Hans ; q=0.7", "zh-CN"),
        ("", "en,zh", "en"),
        ("", "zh;q=0", "en"),
        ("a=b; twinkeep-language=en", "zh", "en"),
        ("twinkeep-language=xx", "zh", "zh-CN"),
    ] {
        let request =
            http::Request::builder().header("cookie", cookie).header("accept-language", accepted);
        assert_eq!(Language::of(request.headers_ref().unwrap()).tag(), tag, "{cookie} {accepted}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn unknown_ranges_are_ignored(other in "[a-d,;=q0-9.é* -]{0,30}") {
        let ranges = format!("{other},zh;q=0.1");
        prop_assert_eq!(Language::preferred(&ranges), Some(Language::Chinese));
    }
}
