//! Every option that reads a text file gives the same result however the file was saved.
//!
//! The options are in `tests/vectors/file-options.toml`, and `file_forms.sh` creates their samples.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::thread;

use anyhow::ensure;
use serde::Deserialize;
use twinkeep_tests::Cluster;

/// Rows that run at once.
const THREADS: usize = 8;

#[derive(Deserialize)]
struct Table {
    text: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    sample: String,
    run: String,
    prints: String,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_text_file_may_have_a_byte_order_mark_crlf_or_utf16() -> anyhow::Result<()> {
    let table = include_str!("../../vectors/file-options.toml");
    let Table { text: rows } = twinkeep_files::text::from_toml(table)?;
    // With the default timeouts, the load of the rows can cause elections.
    let cluster =
        Cluster::start_with(&["--topology", "1+1+1", "--timing-profile", "wide-area"]).await?;
    let cluster = &cluster.without_rate_limits()?;
    let node = cluster.node("a1")?.client_address;
    cluster.succeeds(&format!("NODE={node}\n{}", include_str!("file_forms.sh")))?;
    cluster.until_caught_up().await?;

    let failures: Vec<_> = thread::scope(|scope| {
        let run_share = |first| {
            let rows = rows.iter().enumerate().skip(first).step_by(THREADS);
            scope.spawn(move || {
                let failure = |(index, row): (usize, &Row)| {
                    Some(format!("`{}`: {:#}", row.run, check(cluster, index, row).err()?))
                };
                rows.filter_map(failure).collect::<Vec<_>>()
            })
        };
        let threads: Vec<_> = (0..THREADS).map(run_share).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no row panics")).collect()
    });
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));

    // The files that a node reads when it starts.
    let a1 = cluster.node("a1")?;
    cluster.kill([a1])?;
    for name in ["a1/twinkeepd.toml", "passphrase"] {
        let [.., (_, utf16)] = forms(&fs::read_to_string(cluster.path(name))?);
        save(&cluster.path(name), &utf16)?;
    }
    cluster.restart_after(a1, "")?;
    let decrypt = format!("twinkeep --endpoint {node} crypto decrypt --base64 ciphertext -o -");
    twinkeep_tests::eventually(|| cluster.succeeds(&decrypt).map(drop))
}

/// Returns a text as editors and PowerShell save it.
fn forms(text: &str) -> [(&'static str, Vec<u8>); 4] {
    let crlf = format!("{}\r\n", text.trim_end_matches('\n').replace('\n', "\r\n"));
    let utf16 = |order: fn(u16) -> [u8; 2]| {
        format!("\u{feff}{crlf}").encode_utf16().flat_map(order).collect()
    };
    [
        ("a byte order mark", format!("\u{feff}{text}").into()),
        ("CRLF", crlf.clone().into()),
        ("UTF-16BE", utf16(u16::to_be_bytes)),
        ("UTF-16LE", utf16(u16::to_le_bytes)),
    ]
}

fn check(cluster: &Cluster, index: usize, row: &Row) -> anyhow::Result<()> {
    let (folder, node) = (format!("row{index}"), cluster.node("a1")?.client_address);
    fs::create_dir(cluster.path(&folder))?;
    let mut number = index * 10;
    let mut run = |bytes: &[u8]| {
        number += 1;
        save(&cluster.path(&folder).join("file"), bytes)?;
        let variables = format!("FILE={folder}/file OUT=out{number} N={number} NODE={node}");
        let ran = cluster.shell(&format!("{variables}\n{}", row.run))?;
        anyhow::Ok((ran.code, ran.out + &ran.err))
    };

    let sample = fs::read_to_string(cluster.path(&row.sample))?;
    let (code, clean) = run(sample.as_bytes())?;
    ensure!(clean.contains(&row.prints), "the clean file gives {clean}");
    for (name, bytes) in forms(&sample) {
        let (other_code, result) = run(&bytes)?;
        let is_same = other_code == code && stable(&result) == stable(&clean);
        ensure!(is_same, "{name} gives {result}\ninstead of {clean}");
    }
    let (_, binary) = run(b"\x80\x81\n")?;
    ensure!(!binary.contains(&row.prints), "the file is not read: a binary one gives {binary}");
    Ok(())
}

/// Returns the words without digits. The others are ids, times and counters.
fn stable(output: &str) -> Vec<&str> {
    output.split_whitespace().filter(|word| !word.contains(|c: char| c.is_ascii_digit())).collect()
}

fn save(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    Ok(file.write_all(bytes)?)
}
