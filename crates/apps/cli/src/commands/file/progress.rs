//! A progress bar on standard error, cleared when the work ends.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use rustix::termios::tcgetwinsize;
use twinkeep_client::file::Progress;
use twinkeep_files::text::plain;

/// Redraws per second.
const REDRAW_HZ: u8 = 10;
/// Before this nothing is drawn: a short call should not flicker.
const DRAW_DELAY: Duration = Duration::from_millis(300);
/// Columns for everything but the name and the bar.
const FIGURES_CELLS: usize = 50;
/// Narrower terminals show only the name and one figure.
const FULL_CELLS: usize = 66;

/// Returns what shows progress, if somebody can see it.
pub(super) fn shown(name: String, total: Option<u64>) -> Option<Progress<'static>> {
    let terminal = ProgressDrawTarget::stderr_with_hz(REDRAW_HZ);
    if terminal.is_hidden() {
        return None;
    }
    let size = tcgetwinsize(std::io::stderr()).ok().filter(|size| size.ws_col > 0);
    let bar = hidden_bar(&name, total, size.map_or(80, |size| size.ws_col.into()));
    let mut terminal = Some(terminal);
    Some(Box::new(move |done| {
        if let Some(terminal) = terminal.take_if(|_| bar.elapsed() >= DRAW_DELAY) {
            bar.set_draw_target(terminal);
        }
        bar.set_position(done);
    }))
}

/// Lays out a bar for a terminal of `width` columns. A long name loses its beginning.
fn hidden_bar(name: &str, total: Option<u64>, width: usize) -> ProgressBar {
    let (name, total) = (plain(name), total.filter(|total| *total > 0));
    let figures = match (total, width >= FULL_CELLS) {
        (Some(_), true) => {
            "[{wide_bar}] {percent:>3}% of {total_bytes}  {bytes_per_sec:>13}  {eta:>3} left"
        }
        (Some(_), false) => "{percent:>3}%",
        (None, true) => "{bytes}  {bytes_per_sec}",
        (None, false) => "{bytes}",
    };
    let template = if width >= FULL_CELLS {
        let cells = name.len().min((width - FIGURES_CELLS) * 2 / 3);
        format!("{{msg:>{cells}!}}  {figures}")
    } else {
        format!("{{wide_msg:>}}  {figures}")
    };
    let style = ProgressStyle::with_template(&template).expect("the templates are valid");
    ProgressBar::with_draw_target(total, ProgressDrawTarget::hidden())
        .with_style(style.progress_chars("#."))
        .with_message(name)
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use super::*;

    const MIB: u64 = 1 << 20;

    /// A terminal of one line.
    #[derive(Debug)]
    struct Terminal {
        width: u16,
        line: Arc<Mutex<String>>,
    }

    impl indicatif::TermLike for Terminal {
        fn width(&self) -> u16 {
            self.width
        }
        fn move_cursor_up(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn move_cursor_down(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn move_cursor_left(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn move_cursor_right(&self, _: usize) -> io::Result<()> {
            Ok(())
        }
        fn write_line(&self, text: &str) -> io::Result<()> {
            panic!("a line was left behind: {text}")
        }
        fn write_str(&self, text: &str) -> io::Result<()> {
            self.line.lock().unwrap().push_str(text);
            Ok(())
        }
        fn clear_line(&self) -> io::Result<()> {
            self.line.lock().unwrap().clear();
            Ok(())
        }
        fn flush(&self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns the line, and checks that dropping the bar clears it.
    fn drawn(name: &str, done: u64, total: Option<u64>, width: u16) -> String {
        let line = Arc::new(Mutex::new(String::new()));
        let terminal = Terminal { width, line: Arc::clone(&line) };
        let bar = hidden_bar(name, total, width.into()).with_position(done);
        bar.set_draw_target(ProgressDrawTarget::term_like(Box::new(terminal)));
        bar.force_draw();
        let text = line.lock().unwrap().trim().to_owned();
        drop(bar);
        assert_eq!(*line.lock().unwrap(), "");
        text
    }

    #[test]
    fn line_shows_progress_rate_and_remaining_time() {
        let text = drawn("report.pdf", 512 * MIB, Some(1024 * MIB), 80);
        assert!(
            text.starts_with("report.pdf  [############............]  50% of 1.00 GiB"),
            "{text}"
        );
        assert!(text.contains("B/s") && text.ends_with("s left"), "{text}");
    }

    #[test]
    fn pipe_of_unknown_length_shows_no_remaining_time() {
        let text = drawn("standard input", 3 * MIB, None, 80);
        assert!(text.starts_with("standard input  3.00 MiB  ") && text.ends_with("B/s"), "{text}");
    }

    #[test]
    fn line_fits_the_terminal() {
        for width in 13..200 {
            for (done, total) in
                [(0, Some(0)), (MIB, Some(1023 * MIB)), (u64::MAX, Some(1)), (1023 * MIB, None)]
            {
                let text = drawn("größe/of/a/long/name.tar.gz", done, total, width);
                assert!(text.chars().count() <= width.into(), "{width}: {text}");
            }
        }
    }

    #[test]
    fn name_is_cut_at_its_beginning() {
        assert_eq!(drawn("report.pdf", 1, Some(2), 14), "port.pdf   50%");
        assert_eq!(drawn("年度报告.pdf", 1, Some(2), 14), "报告.pdf   50%");
    }

    #[test]
    fn name_is_neither_a_template_nor_an_escape_sequence() {
        let text = drawn("{bar}\x1b[2J\n", 1, None, 120);
        assert!(text.starts_with(r"{bar}\u{1b}[2J\n  1 B"), "{text}");
    }
}
