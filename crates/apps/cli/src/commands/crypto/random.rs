//! GenerateRandom.

use std::path::{Path, PathBuf};

use twinkeep_client::v1;

use super::batch::each;
use super::output::{Details, Kind, Out, Output};
use crate::context::Context;

/// Most bytes of one call.
const CALL_MAX: u32 = 65_536;
/// Most bytes of one command.
const LENGTH_MAX: i64 = 16 << 20;

/// Generates random bytes.
#[derive(Debug, clap::Args)]
pub(crate) struct Random {
    /// Number of bytes.
    #[arg(value_name = "BYTES", value_parser = clap::value_parser!(u32).range(1..=LENGTH_MAX))]
    length: u32,
    /// Write the output as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    out: Out,
}

impl Random {
    /// Generates the bytes and writes them. Lengths above the limit of one call use batches.
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let kind = Kind {
            what: "random number",
            extension: "bin",
            secret: true,
            text: false,
            base64: self.base64,
        };
        self.out.check(context, kind, &[Path::new("random")])?;
        let full = std::iter::repeat_n(CALL_MAX, (self.length / CALL_MAX) as usize);
        let lengths = full.chain(Some(self.length % CALL_MAX).filter(|&rest| rest > 0));
        let request =
            |length_bytes| v1::GenerateRandomRequest { length_bytes, ..Default::default() };
        let responses = each(&context.client()?, lengths.map(request).collect()).await;
        let bytes = responses.into_iter().try_fold(
            bytes::BytesMut::with_capacity(self.length as usize),
            |mut all, response| {
                all.extend_from_slice(&response?.data);
                Ok(all)
            },
        );
        let output = bytes.map(|bytes| Output {
            details: Details::default(),
            bytes: bytes.freeze(),
            plaintext_key: None,
        });
        self.out.deliver(context, kind, vec![(PathBuf::from("random"), output)])
    }
}
