//! Adds to a request what its target is now, what it will be, and the access that this adds.

use twinkeep_core::approvals::GatedCall;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::groups::Membership;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::CallerName;
use twinkeep_core::state::{Fault, Read};
use twinkeep_state::command::Command;

/// Most bytes of each part of a preview.
const PART_BYTES_MAX: usize = 16 << 10;
/// Room for a part's name, its encoding, and the note that it was cut.
const PART_OVERHEAD: usize = 128;

/// Returns the lines of each part of [`GatedCall::PREVIEW`], or `None` for a part that it does not
/// know. The handlers provide it, because they know how callers see each record.
pub type Previewer = fn(&Proposed<'_>) -> Result<[Option<Vec<String>>; 3], Fault>;

/// A command that waits for approval, and what its approvers may learn.
pub struct Proposed<'a> {
    /// The current state.
    pub state: &'a dyn Read,
    /// The command.
    pub command: &'a Command,
    /// Its caller, and that caller's groups.
    pub requester: (&'a CallerName, &'a Membership),
    /// The node's time.
    pub wall_ms: UnixMs,
    /// The scopes in which callers' existing access may be shown; `None` for all.
    pub visible: Option<Vec<InstanceId>>,
    /// Whether it changes one tenant's instance, and another tenant's approvers must sign it.
    pub is_shared: bool,
}

/// Appends the parts, cut to the room that the call has left.
pub(super) fn add(call: &mut GatedCall, parts: [Option<Vec<String>>; 3]) {
    let room = GatedCall::BYTES_MAX.saturating_sub(call.to_bytes().len()) / parts.len();
    let Some(room) = room.min(PART_BYTES_MAX).checked_sub(PART_OVERHEAD) else { return };
    for (name, lines) in GatedCall::PREVIEW.into_iter().zip(parts) {
        call.targets.extend(lines.map(|lines| (name.to_owned(), text(&lines, room))));
    }
}

fn text(lines: &[String], room: usize) -> String {
    if lines.is_empty() {
        return "(nothing)".to_owned();
    }
    // A user's text must not pass for another line.
    let lines: Vec<_> = lines.iter().map(|line| line.replace('\n', "\\n")).collect();
    let mut text = lines.join("\n");
    if text.len() > room {
        let rest = text.split_off(text.floor_char_boundary(room));
        text = format!("{text}\n(incomplete: {} more bytes are not shown)", rest.len());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_part_says_that_it_is_cut() {
        let lines = ["a\nb".to_owned(), "é".repeat(4)];
        assert_eq!(text(&lines, 100), "a\\nb\néééé");
        assert_eq!(text(&lines, 8), "a\\nb\né\n(incomplete: 6 more bytes are not shown)");
    }
}
