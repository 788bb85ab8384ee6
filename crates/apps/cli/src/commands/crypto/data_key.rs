//! GenerateDataKey and GenerateDataKeyWithoutPlaintext.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use twinkeep_client::{Client, Error, v1};

use super::batch::each;
use super::ciphertext::ciphertexts;
use super::input::with_extension;
use super::output::{Details, Kind, Out, Output, PlaintextKey, check_absent};
use super::version::{Derivation, OutputVersion};
use crate::context::Context;
use crate::ui::exit::Usage;
use crate::ui::parse::pair;

/// Most data keys of one command.
const COUNT_MAX: u16 = 1000;

/// Generates data keys.
#[derive(Debug, clap::Args)]
pub(crate) struct DataKey {
    /// The AES_256 key that encrypts the data keys.
    #[arg(long)]
    key: String,
    /// Data key length in bytes, at most 1024.
    #[arg(long, value_name = "BYTES", default_value_t = 32)]
    length: u32,
    /// Number of data keys to generate.
    #[arg(
        long,
        default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..=i64::from(COUNT_MAX))
    )]
    count: u16,
    /// File for the plaintext data key, mode 0600; a directory for several. If omitted, the service
    /// does not return the plaintext; get it later with `twinkeep crypto decrypt`.
    #[arg(long, value_name = "FILE|FOLDER")]
    plaintext_out: Option<PathBuf>,
    /// Encryption context for the encrypted data key; not secret. Can be repeated.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    /// Write the encrypted data key as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    out: Out,
    #[command(flatten)]
    version: OutputVersion,
    #[command(flatten)]
    derivation: Derivation,
}

impl DataKey {
    /// Generates data keys and writes them.
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let names: Vec<_> =
            (1..=self.count).map(|number| PathBuf::from(format!("data-key-{number}"))).collect();
        let kind = ciphertexts(self.base64);
        let paths: Vec<_> = names.iter().map(PathBuf::as_path).collect();
        self.out.check(context, kind, &paths)?;
        self.check_files(kind, &names)?;
        let client = context.client()?;
        let outputs = match &self.plaintext_out {
            Some(path) => self.with_plaintext(&client, path, &names).await?,
            None => self.without_plaintext(&client).await,
        };
        self.out.deliver(context, kind, names.into_iter().zip(outputs).collect())
    }

    /// Refuses to replace files, since nothing makes a data key a second time, and one file for
    /// both forms.
    fn check_files(&self, kind: Kind, names: &[PathBuf]) -> anyhow::Result<()> {
        if self.plaintext_out.as_deref().is_some_and(|path| path.as_os_str() == "-") {
            return Err(Usage("--plaintext-out needs a file or folder, not `-`".to_owned()).into());
        }
        let encrypted = names.iter().filter_map(|name| self.out.file(name, kind, names.len()));
        let encrypted: Vec<_> = encrypted.map(|file| resolved(&file)).collect();
        let plaintext_key = self.plaintext_out.iter();
        let plaintext_key =
            plaintext_key.flat_map(|path| names.iter().map(|name| self.plaintext_file(path, name)));
        let plaintext_key: Vec<_> = plaintext_key.collect();
        ensure!(
            !plaintext_key.iter().any(|file| encrypted.contains(&resolved(file))),
            "--out and --plaintext-out are the same file; use a separate file for the encrypted \
             data key"
        );
        if self.out.force { Ok(()) } else { check_absent(&plaintext_key) }
    }

    /// Returns the file for a plaintext data key.
    fn plaintext_file(&self, path: &Path, name: &Path) -> PathBuf {
        if self.count > 1 { path.join(with_extension(name, "key")) } else { path.to_owned() }
    }

    async fn without_plaintext(&self, client: &Client) -> Vec<Result<Output, Error>> {
        let request = v1::GenerateDataKeyWithoutPlaintextRequest {
            key_id: self.key.clone(),
            length_bytes: self.length,
            encryption_context: self.pairs.clone(),
            key_version: self.version.number,
            derivation_context: self.derivation.context(),
            ..Default::default()
        };
        let output = |response: v1::GenerateDataKeyWithoutPlaintextResponse| Output {
            details: Details::of(response.key_id, response.key_version_id, None),
            bytes: response.ciphertext,
            plaintext_key: None,
        };
        let responses = each(client, vec![request; self.count.into()]).await;
        responses.into_iter().map(|response| response.map(output)).collect()
    }

    async fn with_plaintext(
        &self,
        client: &Client,
        path: &Path,
        names: &[PathBuf],
    ) -> anyhow::Result<Vec<Result<Output, Error>>> {
        let request = v1::GenerateDataKeyRequest {
            key_id: self.key.clone(),
            length_bytes: self.length,
            encryption_context: self.pairs.clone(),
            key_version: self.version.number,
            derivation_context: self.derivation.context(),
            ..Default::default()
        };
        if names.len() > 1 {
            crate::system::private::private_folder(path)?;
        }
        let responses = each(client, vec![request; names.len()]).await;
        let output = |response: v1::GenerateDataKeyResponse, name: &Path| Output {
            details: Details::of(response.key_id, response.key_version_id, None),
            bytes: response.ciphertext,
            plaintext_key: Some(PlaintextKey {
                file: self.plaintext_file(path, name),
                key: response.plaintext,
            }),
        };
        let responses = responses.into_iter().zip(names);
        Ok(responses
            .map(|(response, name)| response.map(|response| output(response, name)))
            .collect())
    }
}

/// Returns the same path for every spelling of one directory entry.
pub(super) fn resolved(file: &Path) -> PathBuf {
    let absolute = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    let folder = absolute.parent().and_then(|folder| folder.canonicalize().ok());
    match folder.zip(absolute.file_name()) {
        Some((folder, name)) => folder.join(name),
        None => absolute,
    }
}
