//! The flags that configure access to a bucket.

use std::path::PathBuf;

use twinkeep_delivery::{Access, Bucket};
use twinkeep_ops::bucket;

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

impl From<Credential> for bucket::Credential {
    fn from(flags: Credential) -> Self {
        Self {
            access_key_id: flags.access_key_id,
            secret_file: flags.secret_file,
            bucket_ca: flags.bucket_ca,
        }
    }
}

impl Credential {
    pub(crate) fn read(self, url: &str) -> anyhow::Result<Access> {
        bucket::Credential::from(self).read(url)
    }

    pub(crate) fn access(self, url: &str) -> anyhow::Result<Access> {
        bucket::Credential::from(self).access(url)
    }

    /// Opens the bucket from this machine.
    pub(crate) fn open(self, url: &str) -> anyhow::Result<Bucket> {
        Ok(Bucket::open(&self.access(url)?)?)
    }
}
