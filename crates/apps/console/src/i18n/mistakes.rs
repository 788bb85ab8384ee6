//! Translates the errors that typing mistakes cause. Nodes write English and have no code for each
//! rule, so a rule is recognized by its words. Any other message stays English.

use super::{Value, find, format};

/// Words of a message, without punctuation at their ends, and its translation. Each `*` stands for
/// one word, which the translation has as `$a` or `$b`.
const RULES: [(&str, &str); 25] = [
    ("must have 1 to * characters from a-z", "MISTAKE_NAME"),
    ("already exists choose another name", "MISTAKE_TAKEN"),
    ("an alias is `alias/` and", "MISTAKE_ALIAS"),
    ("a secret's name has 1 to * bytes", "MISTAKE_SECRET_NAME"),
    ("a tag key has", "MISTAKE_TAG_KEY"),
    ("a tag value has", "MISTAKE_TAG_VALUE"),
    ("give at least * or remove the limit", "MISTAKE_QUOTA"),
    ("the end date must be in the future", "MISTAKE_END_DATE"),
    ("auto-renewal needs an end date", "MISTAKE_NO_END_DATE"),
    ("write a CIDR such as", "MISTAKE_CIDR"),
    ("* has host bits set write *", "MISTAKE_HOST_BITS"),
    ("* overlaps * of", "MISTAKE_OVERLAP"),
    ("* is in no CIDR of VPC *", "MISTAKE_OUTSIDE_VPC"),
    ("vSwitch * lacks * of the", "MISTAKE_ADDRESSES"),
    ("expected HOST or HOST:PORT", "MISTAKE_ENDPOINT"),
    ("a proxy is reached over HTTPS only", "MISTAKE_HTTPS"),
    ("the path must end with *", "MISTAKE_PATH"),
    ("an AccessKey id has * to * characters", "MISTAKE_ACCESS_KEY_ID"),
    ("an AccessKey secret has * to * characters", "MISTAKE_ACCESS_KEY_SECRET"),
    ("expected a SHA-256 fingerprint", "MISTAKE_FINGERPRINT"),
    ("give the root certificate of the HSM cluster's owner", "MISTAKE_SECURITY_DOMAIN"),
    ("expected s3://BUCKET/PREFIX?region=REGION", "MISTAKE_BUCKET"),
    ("give * to * or 0", "MISTAKE_RANGE_OR_ZERO"),
    ("give * to * days", "MISTAKE_RANGE"),
    ("give * to * $", "MISTAKE_RANGE"),
];

/// Returns the words that a rule's `*` stand for, if the message has the rule's words. `$` is the
/// message's end.
fn captures<'a>(rule: &str, message: &'a str) -> Option<Vec<&'a str>> {
    let words = message.split(' ').map(|word| word.trim_end_matches([',', ';', '.']));
    let (words, rule): (Vec<_>, Vec<_>) = (words.chain(["$"]).collect(), rule.split(' ').collect());
    let fits = |run: &&[&str]| {
        run.iter().zip(&rule).all(|(word, own)| *own == "*" || word.eq_ignore_ascii_case(own))
    };
    let run = words.windows(rule.len()).find(fits)?;
    Some(run.iter().zip(&rule).filter(|(_, own)| **own == "*").map(|(word, _)| *word).collect())
}

/// Returns the translation of a message. There is none in English.
pub(crate) fn translate(message: &str) -> Option<String> {
    let (id, words) = RULES.iter().find_map(|(rule, id)| Some((id, captures(rule, message)?)))?;
    let arguments: Vec<_> =
        ["a", "b"].into_iter().zip(words.into_iter().map(Value::Text)).collect();
    find(id).is_some().then(|| format(id, &arguments))
}

#[cfg(test)]
mod tests {
    use std::str::FromStr;

    use twinkeep_core::external::Fingerprint;
    use twinkeep_core::lifecycle::AliasName;
    use twinkeep_core::name::InstanceName;
    use twinkeep_core::network::Cidr;
    use twinkeep_core::secret::SecretName;
    use twinkeep_core::tag::{TagKey, TagValue};

    use super::*;
    use crate::i18n::Language;

    fn refusal<T: FromStr<Err: ToString>>(text: &str) -> String {
        format!("field: {}", text.parse::<T>().err().unwrap().to_string())
    }

    #[tokio::test]
    async fn real_refusals_are_translated_with_their_values() {
        let cases = [
            (refusal::<InstanceName>("支付"), "1 至 64 个字符"),
            (refusal::<AliasName>("alias/a b"), "别名"),
            (refusal::<SecretName>("<"), "192"),
            (refusal::<TagKey>("<"), "标签键"),
            (refusal::<TagValue>("<"), "标签值"),
            (refusal::<Cidr>("10.0.0.0/99"), "10.1.0.0/16"),
            (refusal::<Cidr>("10.0.0.1/8"), "`10.0.0.0/8`"),
            (refusal::<Fingerprint>("ab"), "64"),
            ("months is 200; give 1 to 120".to_owned(), "1 至 120"),
        ];
        assert!(cases.iter().all(|(message, _)| translate(message).is_none()));
        let check = async {
            for (message, part) in &cases {
                assert!(translate(message).is_some_and(|text| text.contains(part)), "{message}");
            }
            assert_eq!(translate("password: give 8 to 64 printable ASCII characters"), None);
            assert!(RULES.iter().all(|(_, id)| find(id).is_some()));
        };
        Language::Chinese.scope(check).await;
    }
}
