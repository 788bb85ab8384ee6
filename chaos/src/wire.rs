//! The containers' control protocol: one JSON line each way, over a socket in the shared volume. It
//! bypasses the network, so a network fault cannot prevent the release of a fault.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Longest wait for a response: a command on a machine may take minutes.
const RESPONSE_MAX: Duration = Duration::from_secs(180);

/// Serves requests forever, each in its own thread.
pub(crate) fn serve<R: DeserializeOwned>(
    socket: &Path,
    response: impl Fn(R) -> anyhow::Result<Value> + Sync,
) -> anyhow::Result<()> {
    // A restarted container finds its old socket.
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket).with_context(|| socket.display().to_string())?;
    std::thread::scope(|threads| {
        loop {
            let (stream, response) = (listener.accept()?.0, &response);
            threads.spawn(move || {
                let answered =
                    read(&stream).and_then(response).map_err(|error| format!("{error:#}"));
                // The requester may have been interrupted.
                let _ = write(&stream, &answered);
            });
        }
    })
}

/// Sends a request, and returns the response.
pub(crate) fn ask<A: DeserializeOwned>(
    socket: &Path,
    request: &impl Serialize,
) -> anyhow::Result<A> {
    let stream = UnixStream::connect(socket);
    let stream =
        stream.with_context(|| format!("{}: does its container run?", socket.display()))?;
    stream.set_read_timeout(Some(RESPONSE_MAX))?;
    write(&stream, request)?;
    read::<Result<A, String>>(&stream)?.map_err(|why| anyhow!(why))
}

/// Runs a program and returns its standard output. On failure, the error holds its standard error.
pub(crate) fn output(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("cannot run {program}"))?;
    ensure!(
        output.status.success(),
        "{program}: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a shell script, which stops at the first command that fails.
pub(crate) fn shell(script: &str) -> anyhow::Result<String> {
    output(Command::new("bash").args(["-euo", "pipefail", "-c", script]))
}

fn read<T: DeserializeOwned>(stream: &UnixStream) -> anyhow::Result<T> {
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).context("no answer")?;
    Ok(serde_json::from_str(&line)?)
}

fn write(mut stream: &UnixStream, message: &impl Serialize) -> anyhow::Result<()> {
    Ok(stream.write_all((serde_json::to_string(message)? + "\n").as_bytes())?)
}
