//! Reads the credential of a bucket.

use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_delivery::{Access, BucketUrl};
use twinkeep_files::input;
use twinkeep_pki::pem;
use zeroize::Zeroizing;

use crate::user;

/// Where a bucket's credential and CAs come from.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the command's help describes each option")]
pub struct Credential {
    pub access_key_id: Option<String>,
    pub secret_file: Option<PathBuf>,
    pub bucket_ca: Option<PathBuf>,
}

impl Credential {
    /// Returns the bucket with what the flags give. The URL is parsed here because clap would print
    /// a wrong one, with any secret in it.
    pub fn read(self, url: &str) -> anyhow::Result<Access> {
        let url = url.parse().map_err(|error| Usage(format!("--bucket: {error}")))?;
        let read_ca = |path: PathBuf| {
            // Re-encoded, so that a private key in the same file is not sent.
            let read = || anyhow::Ok(pem::read_certificates(input::text(&path)?.as_bytes())?);
            let chain = read().with_context(|| format!("cannot read {}", shown(&path)))?;
            anyhow::Ok(pem::certificates(&chain))
        };
        let ca_pem = self.bucket_ca.map(read_ca).transpose()?.unwrap_or_default();
        let secret = match &self.access_key_id {
            Some(id) => user::get()?.access_key_secret(self.secret_file, id)?,
            None => Zeroizing::new(String::new()),
        };
        Ok(Access {
            url,
            access_key_id: self.access_key_id.unwrap_or_default().trim().to_owned(),
            secret,
            session_token: None,
            ca_pem,
        })
    }

    /// As [`Self::read`], but without flags, the credential comes from the `AWS_*` variables.
    pub fn access(self, url: &str) -> anyhow::Result<Access> {
        let mut access = self.read(url)?;
        if matches!(access.url, BucketUrl::Remote(_)) && access.access_key_id.is_empty() {
            let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
            let missing =
                "give --access-key-id, or set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
            let (id, secret) = variable("AWS_ACCESS_KEY_ID")
                .zip(variable("AWS_SECRET_ACCESS_KEY"))
                .ok_or_else(|| Usage(missing.to_owned()))?;
            (access.access_key_id, access.secret) = (id, Zeroizing::new(secret));
            access.session_token = variable("AWS_SESSION_TOKEN").map(Zeroizing::new);
        }
        Ok(access)
    }
}
