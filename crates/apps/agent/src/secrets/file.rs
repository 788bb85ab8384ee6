//! Writes a secret's value, or one of its fields, to a file.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::Context as _;
use twinkeep_files::json_members;
use zeroize::Zeroizing;

use super::config::SecretFile;
use super::pending::PendingSignal;
use crate::atomic_file::AtomicFile;

const MODE: u32 = 0o600;

impl SecretFile {
    /// Creates the file's directory if necessary, and fails if the file cannot be written.
    pub(super) fn create(&self) -> anyhow::Result<AtomicFile> {
        if let Some(dir) = self.path.parent() {
            let created = twinkeep_sysmem::draft::create_folder(dir, 0o700);
            created.with_context(|| format!("cannot create {}", dir.display()))?;
        }
        AtomicFile::create(&self.path, MODE)
    }

    /// Returns whether the file had to be replaced.
    pub(super) async fn update(
        &self,
        value: &[u8],
        signal: &PendingSignal,
    ) -> anyhow::Result<bool> {
        let contents = Zeroizing::new(match &self.field {
            Some(name) => field(value, name)?.into_bytes(),
            None => value.to_vec(),
        });
        if self.contains(&contents) {
            return Ok(false);
        }
        let file = self.create()?;
        if self.notify.is_some() {
            signal.set()?;
        }
        file.commit(contents).await?;
        Ok(true)
    }

    fn contains(&self, contents: &[u8]) -> bool {
        let Ok(found) = self.path.symlink_metadata() else { return false };
        found.is_file()
            && found.permissions().mode() & 0o777 == MODE
            && found.len() == contents.len() as u64
            && fs::read(&self.path).is_ok_and(|old| *Zeroizing::new(old) == contents)
    }
}

fn field(value: &[u8], name: &str) -> anyhow::Result<String> {
    let members = json_members::parse(value)
        .context("the secret is not a JSON object; remove `field` to write the whole value")?;
    let member = members.get(name).filter(|member| member.get() != "null");
    let member = member.with_context(|| format!("the secret has no field {name:?}"))?;
    json_members::text(member).with_context(|| format!("the field {name:?} is not valid Unicode"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_unquoted_and_other_fields_stay_json() {
        let value = "\u{feff}{\"a\": \"x\\\"\\n\", \"b\": [5432]}\r\n".as_bytes();
        assert_eq!(field(value, "a").unwrap(), "x\"\n");
        assert_eq!(field(value, "b").unwrap(), "[5432]");
    }

    #[test]
    fn errors_do_not_quote_the_secret() {
        let deep = r#"{"a":"#.repeat(10_000);
        for value in ["hunter2", r#""hunter2""#, r#"{"hunter2":1}"#, r#"{"a":null}"#, &deep] {
            let error = field(value.as_bytes(), "a").unwrap_err();
            assert!(!format!("{error:#}").contains("hunter2"), "{error:#}");
        }
    }
}
