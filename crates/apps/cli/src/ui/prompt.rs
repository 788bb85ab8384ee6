//! Reads secrets from a file, from standard input, or from the terminal without echo.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, IsTerminal as _, Read};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use twinkeep_files::input::{Decoder, LINE_BYTES_MAX, SECRET_BYTES_MAX};
use zeroize::Zeroizing;

use super::exit::Usage;

/// Most lines that are searched for a secret.
const LINES_MAX: usize = 64;
/// Longest wait for more input after a secret's first line. A script may keep its pipe open.
const INPUT_IDLE_MAX: Duration = Duration::from_secs(1);

/// Reads a secret from the first non-blank line of a file or of the input, or asks for `what` on
/// the terminal.
pub(crate) fn read_line(path: Option<PathBuf>, what: &str) -> anyhow::Result<Zeroizing<String>> {
    let secret = match path {
        Some(path) => first_line(&mut Decoder::default(), open(&path)?),
        None if io::stdin().is_terminal() => {
            ask(what).and_then(|line| first_line(&mut Decoder::default(), &line[..]))
        }
        None => first_line(&mut Decoder::default(), io::stdin().lock()),
    };
    secret.with_context(|| format!("cannot read the {what}"))
}

/// As [`read_line`], but also returns the rest of a file or pipe if `has_more` says so of the first
/// line. Nothing can read standard input afterwards.
pub(crate) fn read_lines(
    path: Option<PathBuf>,
    what: &str,
    has_more: fn(&str) -> bool,
) -> anyhow::Result<Zeroizing<String>> {
    let secret = match path {
        Some(path) => all_lines(open(&path)?, has_more),
        None if io::stdin().is_terminal() => return read_line(None, what),
        None => all_lines(io::stdin(), has_more),
    };
    secret.with_context(|| format!("cannot read the {what}"))
}

fn open(path: &Path) -> anyhow::Result<File> {
    File::open(path).with_context(|| format!("cannot read {}", path.display()))
}

fn all_lines(
    source: impl Read + Send + 'static,
    has_more: fn(&str) -> bool,
) -> io::Result<Zeroizing<String>> {
    let (mut decoder, mut source) = (Decoder::default(), BufReader::new(source));
    let first = first_line(&mut decoder, &mut source)?;
    if !has_more(&first) {
        return Ok(first);
    }
    let rest = decoder.rest(read_until_idle(source)?.as_slice())?;
    Ok(Zeroizing::new([first.as_str(), "\n", rest.as_str()].concat()))
}

/// Reads until the input ends, is silent for [`INPUT_IDLE_MAX`], or exceeds [`SECRET_BYTES_MAX`].
fn read_until_idle(
    source: BufReader<impl Read + Send + 'static>,
) -> io::Result<Zeroizing<Vec<u8>>> {
    // Allocated once: a growing buffer would leave copies behind.
    let mut bytes = Zeroizing::new(Vec::<u8>::with_capacity(SECRET_BYTES_MAX + LINE_BYTES_MAX));
    // What arrived together with the first line does not depend on timing.
    bytes.extend_from_slice(source.buffer());
    let mut source = source.into_inner();
    let (sender, chunks) = mpsc::sync_channel::<io::Result<Zeroizing<Vec<u8>>>>(0);
    // A read cannot be cancelled, so this thread may stay blocked until the process exits.
    thread::Builder::new().spawn(move || {
        loop {
            let mut chunk = Zeroizing::new(vec![0_u8; LINE_BYTES_MAX]);
            let read = match source.read(chunk.as_mut_slice()) {
                Ok(0) => return,
                Ok(len) => Ok(Zeroizing::new(chunk[..len].to_vec())),
                Err(error) => Err(error),
            };
            if sender.send(read).is_err() {
                return;
            }
        }
    })?;
    while bytes.len() <= SECRET_BYTES_MAX {
        let Ok(chunk) = chunks.recv_timeout(INPUT_IDLE_MAX) else { break };
        bytes.extend_from_slice(chunk?.as_slice());
    }
    Ok(bytes)
}

/// Reads the secret of the access key `id`, as [`read_line`] does. Refuses the files in which cloud
/// consoles and their tools save access keys.
pub(crate) fn read_access_key_secret(
    path: Option<PathBuf>,
    id: &str,
) -> anyhow::Result<Zeroizing<String>> {
    let source = if path.is_some() { "--secret-file" } else { "the input" };
    let line = read_line(path, "access key's secret")?;
    let secret = line.trim();
    match other_form(secret, id.trim()) {
        Some(form) => {
            Err(Usage(format!("{source} {form}; give only the access key's secret, on one line"))
                .into())
        }
        None => Ok(Zeroizing::new(secret.to_owned())),
    }
}

/// Says what a first line is, if it is not a secret. Some services allow any characters in one.
fn other_form(line: &str, id: &str) -> Option<&'static str> {
    const SEPARATORS: [char; 3] = [',', ';', '\t'];
    let mut letters = Zeroizing::new(String::with_capacity(line.len()));
    letters.extend(line.chars().filter(|c| !" _".contains(*c)).map(|c| c.to_ascii_lowercase()));
    let has_field = ["accesskeyid", "secretaccesskey", "accesskeysecret"]
        .into_iter()
        .any(|field| letters.contains(field));
    let section = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let is_name = |name: &str| name.chars().all(|c| c.is_alphanumeric() || "-_. ".contains(c));
    let has_id = line.split(SEPARATORS).any(|cell| cell.trim_matches([' ', '"']) == id);
    if line.is_empty() {
        Some("is empty")
    } else if line == "{" || line.starts_with("{\"") {
        Some("looks like JSON")
    } else if line.starts_with("# ") {
        Some("starts with a comment")
    } else if line.contains(SEPARATORS) && (has_field || has_id) {
        Some("looks like CSV")
    } else if section.is_some_and(is_name) || (has_field && line.contains(['=', ':'])) {
        Some("looks like a credentials file")
    } else {
        None
    }
}

/// Returns the first line that is not blank, without trailing white space.
fn first_line(decoder: &mut Decoder, mut source: impl Read) -> io::Result<Zeroizing<String>> {
    for _ in 0..LINES_MAX {
        let line = decoder.line(&mut source)?;
        if !line.trim_end().is_empty() {
            return Ok(Zeroizing::new(line.trim_end().to_owned()));
        }
    }
    Ok(Zeroizing::new(String::new()))
}

/// Asks on the terminal, without echo. Returns the line as it was typed.
pub(crate) fn ask(what: &str) -> io::Result<Zeroizing<Vec<u8>>> {
    eprint!("{what}: ");
    let no_echo = NoEcho::begin()?;
    let mut line = Zeroizing::new(Vec::with_capacity(LINE_BYTES_MAX + 1));
    let read = io::stdin().lock().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line);
    drop(no_echo);
    eprintln!();
    if read? > LINE_BYTES_MAX {
        return Err(io::Error::other(format!("the line is longer than {LINE_BYTES_MAX} bytes")));
    }
    line.pop_if(|last| *last == b'\n');
    Ok(line)
}

/// Tells whether no standard stream is redirected.
pub(crate) fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal()
}

/// Asks a question on the terminal, and tells whether the reply is yes. Returns `true` without
/// asking if any standard stream is redirected, as in a script.
pub(crate) fn confirm_on_terminal(question: &str) -> io::Result<bool> {
    if !is_interactive() {
        return Ok(true);
    }
    eprint!("{question} [y/N] ");
    let mut reply = String::new();
    io::stdin().read_line(&mut reply)?;
    Ok(matches!(reply.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// A terminal without echo until it is dropped.
struct NoEcho {
    before: Termios,
}

impl NoEcho {
    fn begin() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut no_echo = before.clone();
        no_echo.local_modes.remove(LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Flush, &no_echo)?;
        Ok(Self { before })
    }
}

impl Drop for NoEcho {
    fn drop(&mut self) {
        // Nothing else can be done for a terminal that refuses.
        tcsetattr(io::stdin(), OptionalActions::Flush, &self.before).ok();
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn secret_is_the_first_line_without_its_line_ending() {
        let secret_line = |bytes: &[u8]| first_line(&mut Decoder::default(), bytes);
        assert_eq!(*secret_line(&b"tkshare1abc\r\nmore"[..]).unwrap(), "tkshare1abc");
        assert_eq!(*secret_line(&b"pass phrase"[..]).unwrap(), "pass phrase");
        assert!(secret_line(&[b'x'; LINE_BYTES_MAX + 1][..]).is_err());
    }

    #[test]
    fn blank_lines_before_a_secret_are_skipped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}\r\n \n pass word\r\nmore").unwrap();
        assert_eq!(*read_line(Some(file.path().to_owned()), "password").unwrap(), " pass word");
    }

    #[test]
    fn pipe_that_stays_open_gives_a_share_with_its_pins() {
        let text = "tkshare1qq\n# node-key 1 07\n";
        let wide = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes().to_vec(), wide] {
            let (reader, mut writer) = io::pipe().unwrap();
            writer.write_all(&bytes).unwrap();
            assert_eq!(*all_lines(reader, |_| true).unwrap(), text);
            drop(writer);
        }
    }

    #[test]
    fn input_after_the_first_line_is_read_up_to_the_limit() {
        let in_two_writes = Read::chain(&b"share\n"[..], &b"pin"[..]);
        assert_eq!(*all_lines(in_two_writes, |_| true).unwrap(), "share\npin");
        let endless = Read::chain(&b"share\n"[..], io::repeat(b'#'));
        assert_eq!(all_lines(endless, |_| true).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }

    proptest::proptest! {
        #![proptest_config(proptest::test_runner::Config {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            failure_persistence: None,
            ..Default::default()
        })]

        #[test]
        fn secret_is_refused_only_inside_another_form(secret in "[A-Za-z0-9+/=,;:_é-]{20,64}") {
            let id = "AKIAEXAMPLE";
            proptest::prop_assert_eq!(other_form(&secret, id), None);
            let (row, line) = (format!("{id},{secret}"), format!("secret_access_key={secret}"));
            proptest::prop_assert_eq!(other_form(&row, id), Some("looks like CSV"));
            proptest::prop_assert!(other_form(&line, id).is_some());
        }
    }
}
