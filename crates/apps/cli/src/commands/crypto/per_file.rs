//! The request loop of the commands that send one request per input file.

use std::path::{Path, PathBuf};

use anyhow::bail;
use bytes::Bytes;
use twinkeep_client::Error;

use super::batch::{Batchable, each};
use super::input::{self, Input, with_extension};
use super::output::{Details, Kind, Out, Output, verdicts};
use crate::context::Context;

/// Checks the destination, reads `files`, sends a request for each, and writes the results.
pub(super) async fn produce<I: Batchable<Response: Into<Output>>>(
    context: &Context,
    out: &Out,
    kind: Kind,
    files: Vec<PathBuf>,
    read: impl FnOnce(Vec<PathBuf>) -> anyhow::Result<Vec<Input>>,
    request: impl Fn(&Input) -> I,
) -> anyhow::Result<()> {
    out.check(context, kind, &names(&files))?;
    let responses = send(context, read(files)?, |input| Ok(request(input))).await?;
    out.deliver(context, kind, responses)
}

/// Verifies each file against its signature or MAC, and fails unless all are valid. `path` is the
/// value of `--signature` or `--mac`.
pub(super) async fn verify<I: Batchable<Response: Into<Details>>>(
    context: &Context,
    files: Vec<PathBuf>,
    kind: Kind,
    path: Option<PathBuf>,
    request: impl Fn(&Input, Bytes) -> I,
) -> anyhow::Result<()> {
    let Kind { what, extension, base64, .. } = kind;
    let flag = what.to_lowercase();
    if path.is_none() && files.is_empty() {
        bail!("pass the {what} file with `--{flag}` when reading standard input");
    }
    if path.is_some() && files.len() > 1 {
        bail!(
            "`--{flag}` applies to a single file; omit it to read FILE.{extension} for each FILE"
        );
    }
    let request = |input: &Input| {
        let path = path.clone().unwrap_or_else(|| with_extension(&input.name, extension));
        Ok(request(input, input::signature(&path, what, base64)?))
    };
    verdicts(context, send(context, input::messages(files)?, request).await?)
}

/// Sends a request for each input, and returns the responses with the inputs' names.
pub(super) async fn send<I: Batchable>(
    context: &Context,
    inputs: Vec<Input>,
    request: impl Fn(&Input) -> anyhow::Result<I>,
) -> anyhow::Result<Vec<(PathBuf, Result<I::Response, Error>)>> {
    let requests = inputs.iter().map(request).collect::<Result<_, _>>()?;
    let responses = each(&context.client()?, requests).await;
    Ok(inputs.into_iter().map(|input| input.name).zip(responses).collect())
}

/// Returns the names of the inputs; `-` for standard input.
pub(super) fn names(files: &[PathBuf]) -> Vec<&Path> {
    if files.is_empty() {
        return vec![Path::new("-")];
    }
    files.iter().map(PathBuf::as_path).collect()
}
