//! Writes the results of calls to a file, a directory, a pipe, or a JSON or YAML document.

use std::collections::HashSet;
use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use twinkeep_client::{Error, v1, wipe};
use twinkeep_sysmem::draft::{check_unnamed, create_folder};

use super::input::with_extension;
use crate::context::Context;
use crate::ui::exit::is_broken_pipe;
use crate::ui::names::Named;
use crate::ui::output::{
    Show, columns, is_stream, named_file, plain, print, replace, replace_with, show, shown,
};

/// The output options.
#[derive(Debug, clap::Args)]
pub(super) struct Out {
    /// Output file instead of standard output (`-`); a directory for several results.
    #[arg(short = 'o', long = "out", value_name = "FILE|FOLDER")]
    path: Option<PathBuf>,
    /// Overwrite existing files.
    #[arg(long)]
    pub(super) force: bool,
}

/// The result of one call: its metadata and its bytes.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) details: Details,
    pub(super) bytes: Bytes,
    /// What is written once the bytes are.
    pub(super) plaintext_key: Option<PlaintextKey>,
}

/// A plaintext data key and its output file. The key is wiped on drop.
pub(super) struct PlaintextKey {
    pub(super) file: PathBuf,
    pub(super) key: Bytes,
}

impl PlaintextKey {
    pub(super) fn write(&self) -> anyhow::Result<()> {
        let written = replace_with(&self.file, &self.key, 0o600, check_unnamed);
        if written.is_err() {
            // An older one would be taken for that of the new encrypted form. It may not be there.
            std::fs::remove_file(&self.file).ok();
        }
        written.context("the plaintext data key")
    }
}

impl Drop for PlaintextKey {
    fn drop(&mut self) {
        wipe(std::mem::take(&mut self.key));
    }
}

impl fmt::Debug for PlaintextKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clear").field("file", &self.file).finish_non_exhaustive()
    }
}

/// The properties that all results of a command share.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kind {
    /// The name of the bytes, such as `signature`.
    pub(super) what: &'static str,
    /// The ending of a file with them: `sig`.
    pub(super) extension: &'static str,
    /// Whether they are secret: never in a document, and in files for their owner alone.
    pub(super) secret: bool,
    /// Whether they are text.
    pub(super) text: bool,
    /// Whether to write base64.
    pub(super) base64: bool,
}

/// A result's metadata.
#[derive(Debug, Default, Serialize)]
pub(super) struct Details {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) key_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) key_version_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) algorithm: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) valid: Option<bool>,
}

impl Details {
    /// Takes the key, key version and algorithm number of a response.
    pub(super) fn of(key_id: String, key_version_id: String, algorithm: Option<i32>) -> Self {
        let algorithm = algorithm.map(v1::Algorithm::name);
        Self { key_id, key_version_id, algorithm, valid: None }
    }
}

/// Converts responses whose output is in the named field.
macro_rules! outputs {
    ($($response:ident.$bytes:ident),*) => {$(
        impl From<v1::$response> for Output {
            fn from(response: v1::$response) -> Self {
                let algorithm = Some(response.algorithm);
                let details = Details::of(response.key_id, response.key_version_id, algorithm);
                Self { details, bytes: response.$bytes, plaintext_key: None }
            }
        }
    )*};
}

outputs!(
    EncryptResponse.ciphertext,
    DecryptResponse.plaintext,
    SignResponse.signature,
    GenerateMacResponse.mac,
    DeriveSharedSecretResponse.shared_secret,
    DecapsulateResponse.shared_secret
);

impl From<v1::ReEncryptResponse> for Output {
    fn from(response: v1::ReEncryptResponse) -> Self {
        let details =
            Details::of(response.destination_key_id, response.destination_key_version_id, None);
        Self { details, bytes: response.ciphertext, plaintext_key: None }
    }
}

/// Converts responses that carry a verdict.
macro_rules! details {
    ($($response:ident),*) => {$(
        impl From<v1::$response> for Details {
            fn from(response: v1::$response) -> Self {
                let v1::$response { key_id, key_version_id, algorithm, valid, .. } = response;
                Self { valid: Some(valid), ..Self::of(key_id, key_version_id, Some(algorithm)) }
            }
        }
    )*};
}

details!(VerifyResponse, VerifyMacResponse);

/// One input and what became of it.
#[derive(Debug, Serialize)]
struct Row {
    input: PathBuf,
    #[serde(flatten)]
    details: Details,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<PathBuf>,
    #[serde(flatten)]
    bytes: Option<Shown>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// Bytes in a document.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Shown {
    CiphertextBase64(String),
    SignatureBase64(String),
    MacBase64(String),
    PublicKeyPem(String),
}

impl Shown {
    fn of(kind: Kind, bytes: &[u8]) -> Option<Self> {
        Some(match kind.what {
            "ciphertext" => Self::CiphertextBase64(STANDARD.encode(bytes)),
            "signature" => Self::SignatureBase64(STANDARD.encode(bytes)),
            "MAC" => Self::MacBase64(STANDARD.encode(bytes)),
            "public key" => Self::PublicKeyPem(String::from_utf8_lossy(bytes).into_owned()),
            _ => return None,
        })
    }
}

#[derive(Debug, Serialize)]
struct Rows {
    results: Vec<Row>,
}

impl Show for Rows {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |row: &Row| {
            let result = match (row.details.valid, &row.error) {
                (Some(true), _) => "valid".to_owned(),
                (Some(false), _) => "WRONG".to_owned(),
                (None, Some(error)) => error.clone(),
                (None, None) => "done".to_owned(),
            };
            [row.input.display().to_string(), result]
        };
        columns(out, ["INPUT", "RESULT"], &self.results.iter().map(row).collect::<Vec<_>>())
    }
}

impl Out {
    fn path(&self) -> Option<&Path> {
        named_file(self.path.as_deref())
    }

    /// Refuses what cannot be delivered, before anything is called.
    pub(super) fn check(
        &self,
        context: &Context,
        kind: Kind,
        inputs: &[&Path],
    ) -> anyhow::Result<()> {
        if self.path().is_some() {
            let names: HashSet<_> = inputs.iter().map(|input| input.file_name()).collect();
            if names.len() < inputs.len() {
                bail!(
                    "several inputs have the same name; run the command for each, with separate \
                     output directories"
                );
            }
            let files = inputs.iter().filter_map(|input| self.file(input, kind, inputs.len()));
            return if self.force { Ok(()) } else { check_absent(&files.collect::<Vec<_>>()) };
        }
        let what = kind.what;
        if context.format().is_document() {
            if kind.secret {
                bail!(
                    "JSON and YAML output never includes the {what}: add `-o` with an output path"
                );
            }
        } else if inputs.len() > 1 && !kind.text && !kind.base64 {
            bail!("several results: add `-o FOLDER`, `--base64`, or `--output json`");
        } else if !kind.text && !kind.base64 && io::stdout().is_terminal() {
            bail!("a {what} is binary: add `-o FILE` or `--base64`");
        }
        Ok(())
    }

    /// Writes all results where they belong, and fails if a call did.
    pub(super) fn deliver(
        &self,
        context: &Context,
        kind: Kind,
        results: Vec<(PathBuf, Result<impl Into<Output>, Error>)>,
    ) -> anyhow::Result<()> {
        let count = results.len();
        if let Some(folder) = self.path().filter(|_| count > 1) {
            create_folder(folder, 0o777)
                .with_context(|| format!("cannot create {}", folder.display()))?;
        }
        let document = context.format().is_document();
        let (mut rows, mut failed) = (Vec::new(), Vec::new());
        for (input, result) in results {
            let mut row =
                Row { input, details: Details::default(), file: None, bytes: None, error: None };
            match result.map(Into::into) {
                Ok(Output { details, bytes, plaintext_key }) => {
                    row.details = details;
                    row.file = self.file(&row.input, kind, count);
                    let written = self.write(&row, kind, &bytes, document);
                    row.bytes =
                        (document && row.file.is_none()).then(|| Shown::of(kind, &bytes)).flatten();
                    if kind.secret {
                        wipe(bytes);
                    }
                    match written {
                        // Alone, the plaintext key would encrypt data that nobody can decrypt
                        // again.
                        Err(error) if is_broken_pipe(&error) && plaintext_key.is_some() => {
                            bail!(
                                "standard output was closed before the encrypted data key was \
                                 written"
                            )
                        }
                        // Later results may still be failures.
                        Err(error) if is_broken_pipe(&error) => {}
                        written => written?,
                    }
                    plaintext_key.map_or(Ok(()), |plaintext_key| plaintext_key.write())?;
                }
                Err(error) => {
                    row.error = Some(error.to_string());
                    if count > 1 {
                        eprintln!("twinkeep: {}: {}", shown(&row.input), plain(&error.to_string()));
                    }
                    failed.push(error);
                }
            }
            rows.push(row);
        }
        let failures = failed.len();
        match failed.into_iter().next() {
            Some(error) if count == 1 => Err(error.into()),
            Some(error) => {
                if document {
                    show(context.format(), &Rows { results: rows })?;
                }
                Err(anyhow::Error::from(error).context(format!("{failures} of {count} failed")))
            }
            None if document => show(context.format(), &Rows { results: rows }),
            None => Ok(()),
        }
    }

    /// Returns where the bytes of an input go; `None` is standard output.
    pub(super) fn file(&self, input: &Path, kind: Kind, count: usize) -> Option<PathBuf> {
        let path = self.path()?;
        let name = input.file_name().unwrap_or(input.as_os_str());
        Some(match count {
            1 => path.to_owned(),
            _ => path.join(with_extension(Path::new(name), kind.extension)),
        })
    }

    fn write(&self, row: &Row, kind: Kind, bytes: &[u8], document: bool) -> anyhow::Result<()> {
        let encoded;
        let bytes = match kind.base64 {
            true => {
                encoded = zeroize::Zeroizing::new(STANDARD.encode(bytes) + "\n");
                encoded.as_bytes()
            }
            false => bytes,
        };
        match &row.file {
            Some(path) if kind.secret => replace_with(path, bytes, 0o600, check_unnamed),
            Some(path) => replace(path, bytes, 0o644),
            None if document => Ok(()),
            None => Ok(print(bytes)?),
        }
    }
}

/// Refuses files that are there already.
pub(super) fn check_absent(files: &[PathBuf]) -> anyhow::Result<()> {
    match files.iter().find(|file| file.symlink_metadata().is_ok() && !is_stream(file)) {
        Some(file) => bail!(
            "{} already exists, and overwriting it may make data unrecoverable; choose another \
             file, or add --force",
            shown(file)
        ),
        None => Ok(()),
    }
}

/// Shows which signatures or MACs are valid, and fails unless all are.
pub(super) fn verdicts(
    context: &Context,
    results: Vec<(PathBuf, Result<impl Into<Details>, Error>)>,
) -> anyhow::Result<()> {
    let count = results.len();
    let (mut rows, mut failed, mut wrong) = (Vec::new(), None, 0);
    for (input, result) in results {
        let (details, error) = match result {
            Ok(response) => (response.into(), None),
            Err(error) => (Details::default(), Some(failed.insert(error).to_string())),
        };
        wrong += usize::from(details.valid == Some(false));
        rows.push(Row { input, details, file: None, bytes: None, error });
    }
    match failed {
        Some(error) if count == 1 => return Err(error.into()),
        _ => show(context.format(), &Rows { results: rows })?,
    }
    match failed {
        Some(error) => Err(anyhow::Error::from(error).context("some items could not be verified")),
        None if wrong > 0 => bail!(
            "{wrong} of {count} failed verification: wrong message, key, version or algorithm, or \
             a forgery"
        ),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn existing_output_is_refused_before_any_call() {
        let folder = tempfile::tempdir().unwrap();
        let (old, new) = (folder.path().join("old"), folder.path().join("new"));
        check_absent(std::slice::from_ref(&new)).unwrap();
        std::fs::write(&old, "").unwrap();
        let refused = check_absent(&[new, old]).unwrap_err().to_string();
        assert!(
            refused.contains("/old already exists") && refused.contains("--force"),
            "{refused}"
        );
    }
}
