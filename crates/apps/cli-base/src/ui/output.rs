//! Output: tables for people, JSON and YAML for programs, and atomically written files.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use serde::Serialize;
use twinkeep_core::clock::Utc;
use twinkeep_files::text::is_unsafe;
pub use twinkeep_files::text::plain;
use twinkeep_report::Report;
use twinkeep_sysmem::draft::{Draft, Existing, check_unnamed};

use crate::ui::yaml;

/// How to print.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Table,
    /// One JSON document; streams print one per line.
    Json,
    /// One YAML document; streams print `---` before each.
    Yaml,
}

impl Format {
    /// Whether it is a document for programs, which tells everything and has bytes as base64.
    pub fn is_document(self) -> bool {
        self != Self::Table
    }
}

/// A command's result, which has a table form.
pub trait Show: Serialize {
    /// Whether [`Self::table`] writes colours. It then has to escape what it shows by itself.
    const STYLED: bool = false;

    /// Writes it for people.
    fn table(&self, out: &mut dyn Write) -> io::Result<()>;
}

/// Prints a result. A closed pipe is not an error, so the command still returns its own exit code.
pub fn show(format: Format, result: &impl Show) -> anyhow::Result<()> {
    match format {
        Format::Table => unless_closed(print(table(result)?.as_bytes())),
        _ => document(format, result),
    }
}

/// Prints a result for programs, where people get something else, such as a file's bytes.
pub fn document(format: Format, result: &impl Serialize) -> anyhow::Result<()> {
    let text = match format {
        Format::Yaml => yaml::document(&serde_json::to_value(result)?),
        _ => safe_json(&serde_json::to_string_pretty(result)?) + "\n",
    };
    unless_closed(print(text.as_bytes()))
}

/// Prints one result of many, as they come. A closed pipe is an error, which ends the stream.
pub fn show_next(format: Format, result: &impl Show) -> anyhow::Result<()> {
    let text = match format {
        Format::Table => table(result)?,
        _ => streamed(format, result)?,
    };
    Ok(print(text.as_bytes())?)
}

/// Prints the document for one step of work that must continue even if the pipe is closed. Prints
/// nothing in table format.
pub fn step_done(format: Format, result: &impl Serialize) -> anyhow::Result<()> {
    match format {
        Format::Table => Ok(()),
        _ => unless_closed(print(streamed(format, result)?.as_bytes())),
    }
}

pub(super) fn streamed(format: Format, result: &impl Serialize) -> anyhow::Result<String> {
    Ok(match format {
        Format::Yaml => format!("---\n{}", yaml::document(&serde_json::to_value(result)?)),
        _ => safe_json(&serde_json::to_string(result)?) + "\n",
    })
}

fn table<S: Show>(result: &S) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    result.table(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(if S::STYLED { text.into_owned() } else { plain_lines(&text) })
}

/// Writes to standard output.
pub fn print(bytes: &[u8]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    out.flush()
}

/// Ignores that the reader of standard output has gone.
pub fn unless_closed(printed: io::Result<()>) -> anyhow::Result<()> {
    match printed {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => Ok(printed?),
    }
}

/// Escapes the characters that JSON allows in strings and a terminal would act on. The value stays
/// the same.
pub fn safe_json(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        match c != '\n' && is_unsafe(c) {
            true => out += &format!("\\u{:04x}", u32::from(c)),
            false => out.push(c),
        }
    }
    out
}

/// A result that is only a message.
#[derive(Debug, Serialize)]
pub struct Said {
    /// The text.
    pub message: String,
}

impl Show for Said {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.message)
    }
}

/// The figures of a command that measures.
impl Show for Report {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{self}")
    }
}

/// Prints what a command did.
pub fn said(format: Format, message: impl Into<String>) -> anyhow::Result<()> {
    show(format, &Said { message: message.into() })
}

/// Prints one line of JSON, for streams.
pub fn line(text: &str) -> anyhow::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{text}")?;
    Ok(out.flush()?)
}

/// Writes rows as columns, the last one without padding.
pub fn columns<const N: usize>(
    out: &mut dyn Write,
    head: [&str; N],
    rows: &[[String; N]],
) -> io::Result<()> {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::NOTHING).set_header(head);
    table.add_rows(rows.iter().map(|row| row.each_ref().map(|cell| plain(cell))));
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    writeln!(out, "{}", table.trim_fmt())
}

/// Escapes a text as [`plain`] does, but keeps its line breaks.
pub fn plain_lines(text: &str) -> String {
    text.split('\n').map(plain).collect::<Vec<_>>().join("\n")
}

/// Returns a text as a POSIX shell reads it as one word: in single quotes, where it needs any.
pub fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Returns a path with its control characters escaped.
pub fn shown(path: &Path) -> String {
    plain(&path.to_string_lossy())
}

/// Formats a byte count in binary units.
pub fn size(bytes: u64) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = bytes as f64;
    let mut unit = units[0];
    for larger in &units[1..] {
        if value < 1000.0 {
            break;
        }
        value /= 1024.0;
        unit = larger;
    }
    match unit {
        "B" => format!("{value:.0} B"),
        _ => format!("{value:.1} {unit}"),
    }
}

/// Returns the file that an output option names; `None` for standard output, which `-` stands for.
pub fn named_file(option: Option<&Path>) -> Option<&Path> {
    option.filter(|path| path.as_os_str() != "-")
}

/// Writes milliseconds since 1970 as RFC 3339 in UTC.
pub fn time(unix_ms: u64) -> String {
    Utc(unix_ms).to_string()
}

/// Formats seconds as `30d` or `1m 30s`.
pub fn duration(seconds: u64) -> String {
    match seconds {
        86_400.. if seconds.is_multiple_of(86_400) => format!("{}d", seconds / 86_400),
        _ => humantime::format_duration(Duration::from_secs(seconds)).to_string(),
    }
}

/// The `--out` option.
#[derive(Debug, clap::Args)]
pub struct Sink {
    /// Output file instead of standard output (`-`). An existing file is replaced.
    #[arg(short = 'o', long = "out", value_name = "FILE")]
    path: Option<std::path::PathBuf>,
}

impl Sink {
    /// Returns the output file; `None` for standard output.
    pub fn path(&self) -> Option<&Path> {
        named_file(self.path.as_deref())
    }

    /// Whether bytes go to a file.
    pub fn is_file(&self) -> bool {
        self.path().is_some()
    }

    /// Refuses a file that is there; `why` it is not to be lost.
    pub fn check_new(&self, why: &str) -> anyhow::Result<()> {
        match self.path() {
            Some(path) if path.is_file() => {
                bail!("{} exists, and {why}: choose another file, or delete it", shown(path))
            }
            _ => self.check_folder(),
        }
    }

    /// Refuses a file in a folder that is not there, before there is anything to lose.
    pub fn check_folder(&self) -> anyhow::Result<()> {
        let folder = self.path().and_then(Path::parent);
        match folder.filter(|folder| !folder.as_os_str().is_empty() && !folder.is_dir()) {
            Some(folder) => bail!("directory {} does not exist; create it first", folder.display()),
            None => Ok(()),
        }
    }

    /// Writes bytes. If they are `private`, only the owner can read the file, and no killed process
    /// leaves a copy behind.
    pub fn write(&self, bytes: &[u8], private: bool) -> anyhow::Result<()> {
        match self.path() {
            Some(path) if private => replace_with(path, bytes, 0o600, check_unnamed),
            Some(path) => replace(path, bytes, 0o644),
            None => Ok(print(bytes)?),
        }
    }
}

/// Tells whether a path is a device or a pipe: it is written to, and nothing takes its place.
pub fn is_stream(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| !found.is_file() && !found.is_dir())
}

/// Replaces a file atomically and durably. Writes directly to a device or pipe.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> anyhow::Result<()> {
    replace_with(path, bytes, mode, |_| Ok(()))
}

/// As [`replace`], and lets `prepare` change the new file while it is still empty.
pub fn replace_with(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    prepare: impl FnOnce(&fs::File) -> io::Result<()>,
) -> anyhow::Result<()> {
    if is_stream(path) {
        let written =
            OpenOptions::new().write(true).open(path).and_then(|mut to| to.write_all(bytes));
        return written.with_context(|| format!("cannot write to {}", shown(path)));
    }
    Draft::create(path, mode)
        .and_then(|new| prepare(new.file()).and_then(|()| new.commit(bytes, Existing::Replace)))
        .with_context(|| format!("cannot write {}", shown(path)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn path_that_a_shell_would_split_is_quoted() {
        assert_eq!(shell_word(".dev/contexts.toml"), ".dev/contexts.toml");
        assert_eq!(shell_word("Ann's keys/$a"), r"'Ann'\''s keys/$a'");
    }

    #[test]
    fn device_is_written_to_and_not_replaced() {
        let null = Path::new("/dev/null");
        replace(null, b"signature", 0o644).unwrap();
        assert!(is_stream(null));
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut out = Vec::new();
        let rows = [["1".to_owned(), "ärger".to_owned(), "x".to_owned()]];
        columns(&mut out, ["id", "a", "b"], &rows).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "id  a      b\n1   ärger  x\n");
    }

    #[test]
    fn wide_characters_take_two_columns() {
        let mut out = Vec::new();
        columns(&mut out, ["NAME", "ID"], &[["订单库".to_owned(), "1".to_owned()]]).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "NAME    ID\n订单库  1\n");
    }

    #[test]
    fn untrusted_text_cannot_move_the_cursor() {
        let hostile = "a\u{1b}[2Jb\nc\u{9b}d\u{202e}e";
        let mut out = Vec::new();
        columns(&mut out, ["NAME"], &[[hostile.to_owned()]]).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "NAME\na\\u{1b}[2Jb\\nc\\u{9b}d\\u{202e}e\n");
        let json = streamed(Format::Json, &hostile).unwrap();
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), hostile);
        for text in [json, streamed(Format::Yaml, &hostile).unwrap()] {
            assert!(!text.contains(['\u{1b}', '\u{9b}', '\u{202e}']), "{text:?}");
        }
    }

    #[test]
    fn times_are_written_in_utc() {
        assert_eq!(time(1_800_000_000_123), "2027-01-15T08:00:00.123Z");
        assert_eq!(time(u64::MAX), "after the year 9999");
    }

    #[test]
    fn file_is_replaced_as_a_whole_and_private_when_asked() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("plain");
        fs::write(&path, "old and longer").unwrap();
        Sink { path: Some(path.clone()) }.write(b"new", true).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);

        let there = Sink { path: Some(path) };
        assert!(there.check_folder().is_ok() && there.check_new("it counts").is_err());

        let nowhere = Sink { path: Some(folder.path().join("no/such/folder")) };
        assert!(nowhere.check_folder().is_err() && nowhere.check_new("it counts").is_err());
        assert!(nowhere.write(b"new", true).unwrap_err().to_string().contains("no/such/folder"));
    }

    #[test]
    fn sizes_use_binary_units() {
        assert_eq!(size(999), "999 B");
        assert_eq!(size(1000), "1.0 KiB");
        assert_eq!(size(10 << 30), "10.0 GiB");
    }
}
