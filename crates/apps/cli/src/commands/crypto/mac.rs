//! GenerateMac and VerifyMac.

use std::path::PathBuf;

use twinkeep_client::v1;

use super::input::{self, Input};
use super::output::{Kind, Out};
use super::per_file;
use super::version::{InputVersion, OutputVersion};
use crate::context::Context;

const fn macs(base64: bool) -> Kind {
    Kind { what: "MAC", extension: "mac", secret: false, text: false, base64 }
}

/// Generates MACs.
#[derive(Debug, clap::Args)]
pub(crate) struct Mac {
    /// The key.
    #[arg(long)]
    key: String,
    /// Files to authenticate. Default: standard input.
    files: Vec<PathBuf>,
    /// Write the MAC as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    out: Out,
    #[command(flatten)]
    version: OutputVersion,
}

/// Verifies MACs.
#[derive(Debug, clap::Args)]
pub(crate) struct VerifyMac {
    /// The key.
    #[arg(long)]
    key: String,
    /// Files to verify. Default: standard input.
    files: Vec<PathBuf>,
    /// File with the MAC. Default: FILE.mac for each FILE.
    #[arg(long, value_name = "FILE")]
    mac: Option<PathBuf>,
    /// Read the MAC as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    version: InputVersion,
}

impl Mac {
    /// Generates MACs and writes them.
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let kind = macs(self.base64);
        let request = |input: &Input| v1::GenerateMacRequest {
            key_id: self.key.clone(),
            message: input.bytes.clone(),
            key_version: self.version.number,
            ..Default::default()
        };
        per_file::produce(context, &self.out, kind, self.files, input::messages, request).await
    }
}

impl VerifyMac {
    /// Verifies MACs and reports which are valid.
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let request = |input: &Input, mac| v1::VerifyMacRequest {
            key_id: self.key.clone(),
            message: input.bytes.clone(),
            mac,
            key_version: self.version.number(),
            key_version_id: self.version.id(),
            ..Default::default()
        };
        per_file::verify(context, self.files, macs(self.base64), self.mac, request).await
    }
}
