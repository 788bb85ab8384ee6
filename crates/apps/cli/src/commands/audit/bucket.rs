//! The flags that configure access to a bucket.

use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_delivery::{Access, Bucket, BucketUrl};
use twinkeep_files::input;
use twinkeep_pki::pem;
use zeroize::Zeroizing;

use crate::ui::exit::Usage;
use crate::ui::output::shown;
use crate::ui::prompt::read_access_key_secret;

#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Credential {
    /// The bucket's access key id. Its secret is read from --secret-file, a prompt or standard
    /// input.
    #[arg(long, value_name = "ID", requires = "bucket")]
    pub(crate) access_key_id: Option<String>,
    /// File with the access key's secret on its first line.
    #[arg(long, value_name = "FILE", requires = "access_key_id")]
    pub(crate) secret_file: Option<PathBuf>,
    /// CA certificates of the bucket's endpoint, in PEM. Default: the system's.
    #[arg(long, value_name = "FILE", requires = "bucket")]
    bucket_ca: Option<PathBuf>,
}

impl Credential {
    /// Returns the bucket with what the flags give. The URL is parsed here because clap would print
    /// a wrong one, with any secret in it.
    pub(crate) fn read(self, url: &str) -> anyhow::Result<Access> {
        let url = url.parse().map_err(|error| Usage(format!("--bucket: {error}")))?;
        let read_ca = |path: PathBuf| {
            // Re-encoded, so that a private key in the same file is not sent.
            let read = || anyhow::Ok(pem::read_certificates(input::text(&path)?.as_bytes())?);
            let chain = read().with_context(|| format!("cannot read {}", shown(&path)))?;
            anyhow::Ok(pem::certificates(&chain))
        };
        let ca_pem = self.bucket_ca.map(read_ca).transpose()?.unwrap_or_default();
        let secret = match &self.access_key_id {
            Some(id) => read_access_key_secret(self.secret_file, id)?,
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

    /// Opens the bucket from this machine.
    pub(crate) fn open(self, url: &str) -> anyhow::Result<Bucket> {
        Ok(Bucket::open(&self.access(url)?)?)
    }

    /// As [`Self::read`], but without flags, the credential comes from the `AWS_*` variables.
    pub(crate) fn access(self, url: &str) -> anyhow::Result<Access> {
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
