//! The proxy configuration file that vendors generate for AWS KMS, with optional fields for what
//! that leaves out.

use std::collections::BTreeSet;

use serde_json::Value;
use zeroize::Zeroizing;

use crate::messages::printable;

/// The settings in such a file. The service checks their values.
#[derive(Default)]
pub struct ConfigFile {
    /// `XksProxyUriEndpoint`.
    pub endpoint: Option<String>,
    /// `XksProxyUriPath`.
    pub path: Option<String>,
    /// `CertificateFingerprint`: one, or a list.
    pub fingerprints: Vec<String>,
    /// `XksProxyAuthenticationCredential.AccessKeyId`.
    pub access_key_id: Option<String>,
    /// `XksProxyAuthenticationCredential.RawSecretAccessKey`.
    pub secret: Option<Zeroizing<String>>,
}

impl ConfigFile {
    /// Largest file, in bytes.
    pub const BYTES_MAX: usize = 16 << 10;

    /// Parses a file. Field names may be in any case.
    ///
    /// # Errors
    /// What is wrong, without any of the file's values.
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > Self::BYTES_MAX {
            return Err(format!("the file is larger than {} bytes", Self::BYTES_MAX));
        }
        let bytes = text.as_bytes();
        if let Err(error) = twinkeep_files::json::check_unique_keys(bytes, str::to_ascii_lowercase)
            && error.is_data()
        {
            return Err(error.to_string());
        }
        let mut file = Self::default();
        file.take(json(text)?, "the file", &mut BTreeSet::new())?;
        Ok(file)
    }

    fn take(
        &mut self,
        object: Value,
        whose: &str,
        seen: &mut BTreeSet<String>,
    ) -> Result<(), String> {
        let Value::Object(fields) = object else {
            return Err(format!("{whose} must be a JSON object"));
        };
        for (name, value) in fields {
            // A field can be both inside and outside the credential.
            if !seen.insert(name.to_ascii_lowercase()) {
                return Err(format!("`{name}` is given twice; remove one"));
            }
            let text = |value| match value {
                Value::String(text) => Ok(text),
                _ => Err(format!("{name} must be a string")),
            };
            match (name.to_ascii_lowercase().as_str(), value) {
                ("xksproxyuriendpoint", value) => self.endpoint = Some(text(value)?),
                ("xksproxyuripath", value) => self.path = Some(text(value)?),
                ("certificatefingerprint", Value::Array(all)) => {
                    self.fingerprints = all.into_iter().map(text).collect::<Result<_, _>>()?
                }
                ("certificatefingerprint", value) => self.fingerprints = vec![text(value)?],
                ("xksproxyauthenticationcredential", value) => self.take(value, &name, seen)?,
                ("accesskeyid", value) => self.access_key_id = Some(text(value)?),
                ("rawsecretaccesskey", value) => self.secret = Some(text(value)?.into()),
                _ => {
                    return Err(format!(
                        "unknown field `{}`; the fields are XksProxyUriEndpoint, XksProxyUriPath, \
                         CertificateFingerprint, and XksProxyAuthenticationCredential with \
                         AccessKeyId and RawSecretAccessKey",
                        printable(&name, 36)
                    ));
                }
            }
        }
        Ok(())
    }
}

/// Parses JSON, and names the mistakes that people make when they edit it.
fn json(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        let found = text.lines().nth(line.saturating_sub(1));
        let found = found.and_then(|line| line.get(column.saturating_sub(1)..)).unwrap_or_default();
        let cause = if ["//", "/*", "#"].into_iter().any(|start| found.starts_with(start)) {
            ": JSON allows no comments"
        } else if error.to_string().starts_with("trailing comma") {
            ": remove the comma after the last item"
        } else if found.starts_with(['\'', '\u{201c}', '\u{201d}']) {
            ": JSON needs straight double quotes"
        } else if error.is_eof() {
            ": the file is empty or incomplete"
        } else {
            ""
        };
        format!("invalid JSON at line {line} column {column}{cause}")
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const FILE: &str = "{\r\n \"XksProxyUriPath\": \"/a/kms/xks/v1\", \
         \"certificateFingerprint\": \
         [\"ab\", \"cd\"],\r\n \"XksProxyAuthenticationCredential\": {\"AccessKeyId\": \"ID\", \
         \"RawSecretAccessKey\": \"canary-canary-canary-canary-canary-canary-canary\"}}\r\n";

    #[test]
    fn field_that_is_given_twice_is_refused() {
        for second in ["XksProxyUriPath", "xksproxyuripath"] {
            let text = format!(r#"{{"XksProxyUriPath": "/a", "{second}": "/b"}}"#);
            let error = ConfigFile::parse(&text).err().unwrap();
            assert!(error.starts_with(&format!("`{second}` is given twice")), "{error}");
        }
    }

    #[test]
    fn file_is_read_as_people_save_it() {
        let file = ConfigFile::parse(FILE).unwrap();
        assert_eq!(
            (file.path.unwrap(), file.fingerprints.join(","), file.access_key_id.unwrap()),
            ("/a/kms/xks/v1".into(), "ab,cd".into(), "ID".into())
        );
        assert!(file.secret.unwrap().starts_with("canary") && file.endpoint.is_none());
        assert!(
            ConfigFile::parse(r#"{"Path": ""}"#).err().unwrap().contains("unknown field `Path`")
        );
    }

    #[test]
    fn comment_and_trailing_comma_are_named() {
        for (text, cause) in [
            ("{\r\n  // canary\r\n}", "line 2 column 3: JSON allows no comments"),
            ("# canary\n{}", "no comments"),
            ("{\"AccessKeyId\": \"é\" /* canary */}", "no comments"),
            ("{\"AccessKeyId\": \"canary\",\n}", "remove the comma"),
            ("{\"CertificateFingerprint\": [\"canary\",]}", "remove the comma"),
            ("{\u{201c}AccessKeyId\u{201d}: \"canary\"}", "straight double quotes"),
            ("", "empty"),
        ] {
            let error = ConfigFile::parse(text).err().unwrap();
            assert!(error.contains(cause) && !error.contains("canary"), "{error}");
        }
    }

    #[test]
    fn repeated_field_is_refused() {
        for text in [
            r#"{"AccessKeyId": "A", "AccessKeyId": "B"}"#,
            r#"{"CertificateFingerprint": "ab", "certificatefingerprint": "cd"}"#,
            r#"{"AccessKeyId": "A", "XksProxyAuthenticationCredential": {"AccessKeyId": "B"}}"#,
        ] {
            let problem = ConfigFile::parse(text).err().unwrap_or_default();
            assert!(problem.contains("is given twice"), "{text}: {problem}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(55),
            ..ProptestConfig::default()
        })]

        #[test]
        fn damaged_file_never_shows_its_secret(
            at in 3..FILE.len(),
            text in "[\"{}\\[\\]:,0]{0,2}",
        ) {
            let mut file = FILE.to_owned();
            file.replace_range(at..=at, &text);
            prop_assert!(!ConfigFile::parse(&file).err().unwrap_or_default().contains("canary"));
        }
    }
}
