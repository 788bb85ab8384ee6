//! `twinkeep key certificate`.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, Error, v1};

use crate::ui::output::Show;

/// Print the certificate that is stored with a key, and its issuers.
#[derive(Debug, clap::Args)]
pub(crate) struct Certificate {
    /// The key's id, alias or ARN.
    key: String,
    /// The version of a transit key; default: the primary version.
    #[arg(long, value_name = "NUMBER")]
    key_version: Option<u32>,
}

#[derive(Debug, Serialize)]
pub(super) struct Chain {
    key_id: String,
    certificate_pem: String,
}

impl Certificate {
    pub(super) async fn fetch(self, client: &Client) -> anyhow::Result<Chain> {
        let request = v1::GetPublicKeyRequest {
            key_id: self.key,
            key_version: self.key_version.unwrap_or(0),
            include_certificate: true,
            ..Default::default()
        };
        let v1::GetPublicKeyResponse { key_id, key_version, certificate_pem, .. } =
            client.get_public_key(request).await?;
        if certificate_pem.is_empty() {
            let problem = format!(
                "version {key_version} of {key_id} has no certificate; store one with `twinkeep \
                 key set-certificate`"
            );
            return Err(Error::NotFound(problem.into()).into());
        }
        Ok(Chain { key_id, certificate_pem })
    }
}

impl Show for Chain {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self.certificate_pem.as_bytes())
    }
}
