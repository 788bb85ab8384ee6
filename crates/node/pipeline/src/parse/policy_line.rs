//! Finds the line of a mistake that a policy parser has reported.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use twinkeep_files::input::decode_str;

use super::policy_document::BYTES_MAX;

/// The depth of a condition's value.
const PATH_STEPS_MAX: usize = 6;

/// Returns the problem without a position, and its line from 1, or 0 if it has none.
///
/// A problem ends with `at line L column C`, or starts with a path such as `Statement[1].Action`.
#[must_use]
pub fn locate<'a>(document: &str, problem: &'a str) -> (&'a str, u32) {
    if let Some((message, position)) = problem.rsplit_once(" at line ")
        && let Some((line, column)) = position.split_once(" column ")
        && let (Ok(line), Ok(_)) = (line.parse(), column.parse::<u32>())
    {
        return (message, line);
    }
    if document.len() > BYTES_MAX {
        return (problem, 0);
    }
    let document = decode_str(document);
    let (mut value, mut path) = (document, problem);
    for _ in 0..PATH_STEPS_MAX {
        (value, path) = step(value, path).unwrap_or((value, path));
    }
    if path == problem {
        return (problem, 0);
    }
    // The problem may quote one item of a list.
    let quoted = path.split('`').nth(1).and_then(|item| value.find(&format!("\"{item}\"")));
    let offset = value.as_ptr().addr() - document.as_ptr().addr() + quoted.unwrap_or(0);
    (problem, 1 + document.bytes().take(offset).filter(|byte| *byte == b'\n').count() as u32)
}

/// Follows the first step of a path. Returns a slice of `value`, and the rest of the path.
fn step<'v, 'p>(value: &'v str, path: &'p str) -> Option<(&'v str, &'p str)> {
    if let Some(indexed) = path.strip_prefix('[') {
        let (index, rest) = indexed.split_once(']')?;
        // An AWS key policy may have one statement in place of the list.
        let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(value) else {
            return Some((value, rest));
        };
        return Some((items.into_iter().nth(index.parse().ok()?)?.get(), rest));
    }
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(value).ok()?;
    // In reverse, a name comes before its prefixes.
    members.into_iter().rev().find_map(|(name, member)| {
        Some((member.get(), path.trim_start_matches('.').strip_prefix(&name)?))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::parse::policy_document::{Kind, parse};

    const POLICY: &str = r#"{"Statement": [{
        "Effect": "Deny", "Principal": "app",
        "Action": ["kms:Sign",
                   "kms:Verify"],
        "Condition": {"StringLike": {
            "kms:tag/a.b": "x"}}}]}"#;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn line_is_in_the_document_and_moves_with_the_text(
            at in 0..POLICY.len(),
            text in "[a-z\"`,é\\[{]{0,2}",
        ) {
            let mut document = POLICY.to_owned();
            document.replace_range(at..=at, &text);
            let line =
                |text: &str| parse(text, Kind::Key).err().map(|problem| locate(text, &problem).1);
            prop_assert!(line(&document).is_none_or(|line| (1..=6).contains(&line)));
            prop_assert_eq!(
                line(&format!("\u{feff}\r\n{document}")),
                line(&document).map(|line| line + 1)
            );
        }
    }
}
