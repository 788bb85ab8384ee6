//! Reads secrets from a file, from standard input, or from the terminal without echo.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal as _};
use std::path::PathBuf;

use anyhow::Context as _;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use twinkeep_pki::input::{exact_line, secret_from, secret_line, without_bom};
use zeroize::Zeroizing;

use super::exit::Usage;

/// Most lines that are searched for a secret.
const LINES_MAX: usize = 64;

/// Reads a secret from the first non-blank line of a file or of the input, or asks for `what` on
/// the terminal.
pub(crate) fn read_line(path: Option<PathBuf>, what: &str) -> anyhow::Result<Zeroizing<String>> {
    read_lines(path, what, |_| false)
}

/// As [`read_line`], but also returns the rest of a file or pipe if `has_more` says so of the first
/// line.
pub(crate) fn read_lines(
    path: Option<PathBuf>,
    what: &str,
    has_more: fn(&str) -> bool,
) -> anyhow::Result<Zeroizing<String>> {
    let read = |source: &mut dyn BufRead| -> io::Result<Zeroizing<String>> {
        let first = first_line(&mut *source)?;
        if !has_more(&first) {
            return Ok(first);
        }
        let rest = secret_from(source)?;
        Ok(Zeroizing::new([first.as_str(), "\n", rest.as_str()].concat()))
    };
    let secret = match path {
        Some(path) => {
            let file = File::open(&path);
            read(&mut io::BufReader::new(
                file.with_context(|| format!("cannot read {}", path.display()))?,
            ))
        }
        None if io::stdin().is_terminal() => {
            ask(what).map(|line| Zeroizing::new(line.trim_end().to_owned()))
        }
        None => read(&mut io::stdin().lock()),
    };
    secret.with_context(|| format!("cannot read the {what}"))
}

/// Reads the secret of the access key `id`, as [`read_line`] does. Refuses the files in which cloud
/// consoles and their tools save access keys.
pub(crate) fn read_access_key_secret(
    path: Option<PathBuf>,
    id: &str,
) -> anyhow::Result<Zeroizing<String>> {
    let source = if path.is_some() { "--secret-file" } else { "the input" };
    let line = read_line(path, "access key's secret")?;
    let secret = without_bom(&line).trim();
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

fn first_line(mut source: impl BufRead) -> io::Result<Zeroizing<String>> {
    for _ in 0..LINES_MAX {
        let line = secret_line(&mut source)?;
        if !without_bom(&line).is_empty() {
            return Ok(line);
        }
    }
    Ok(Zeroizing::new(String::new()))
}

/// Asks on the terminal, without echo. Returns the line as it was typed.
pub(crate) fn ask(what: &str) -> io::Result<Zeroizing<String>> {
    eprint!("{what}: ");
    let no_echo = NoEcho::begin()?;
    let line = exact_line(io::stdin().lock());
    drop(no_echo);
    eprintln!();
    line
}

/// Asks a question on the terminal, and tells whether the reply is yes. Returns `true` without
/// asking if any standard stream is redirected, as in a script.
pub(crate) fn confirm_on_terminal(question: &str) -> io::Result<bool> {
    if !(io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal()) {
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
    use twinkeep_pki::input;

    use super::*;

    #[test]
    fn secret_is_the_first_line_without_its_line_ending() {
        assert_eq!(*secret_line(&b"tkshare1abc\r\nmore"[..]).unwrap(), "tkshare1abc");
        assert_eq!(*secret_line(&b"pass phrase"[..]).unwrap(), "pass phrase");
        assert!(secret_line(&[b'x'; input::LINE_BYTES_MAX + 1][..]).is_err());
    }

    #[test]
    fn blank_lines_before_a_secret_are_skipped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "\u{feff}\r\n \n pass word\r\nmore").unwrap();
        assert_eq!(*read_line(Some(file.path().to_owned()), "password").unwrap(), " pass word");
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
