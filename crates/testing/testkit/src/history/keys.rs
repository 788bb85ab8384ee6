//! A key as its callers see it, one call after the other.
//!
//! Written from what the interface promises, not from the code that applies commands: two accounts
//! of the same thing.

use twinkeep_core::id::Revision;
use twinkeep_core::key::{KeyEvent, KeyState};

use super::linear::{Call, Object};

/// A call about a key.
pub type KeyCall = Call<Operation, Response>;

/// What can be asked of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Create it.
    Create,
    /// Move it on in its life, if it is still at the revision that the caller saw.
    Move(KeyEvent, Revision),
    /// Say how it stands, as of now.
    Read,
}

/// What a key answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Response {
    /// So it stands, after what was asked.
    State(KeyState, Revision),
    /// It does not exist.
    Missing,
    /// It exists already.
    Exists,
    /// It was changed since the caller saw it.
    Changed,
    /// It cannot do that in its state.
    Illegal,
}

/// A key, or the place where one may be created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Key(Option<(KeyState, Revision)>);

impl Object for Key {
    type Operation = Operation;
    type Response = Response;

    fn apply(&mut self, operation: &Operation) -> Response {
        match (operation, self.0) {
            (Operation::Create, Some(_)) => return Response::Exists,
            (Operation::Create, None) => self.0 = Some((KeyState::Enabled, Revision::FIRST)),
            (Operation::Move(_, seen), Some((_, now))) if *seen != now => return Response::Changed,
            (Operation::Move(event, _), Some((state, revision))) => match state.on(*event) {
                Ok(next) => self.0 = Some((next, revision.next().expect("few changes"))),
                Err(_) => return Response::Illegal,
            },
            (Operation::Move(..) | Operation::Read, None) => return Response::Missing,
            (Operation::Read, Some(_)) => {}
        }
        self.0.map_or(Response::Missing, |(state, revision)| Response::State(state, revision))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::linear::is_linearizable;

    #[test]
    fn disabled_key_later_read_as_enabled_is_rejected() {
        let revision = |number| (1..number).fold(Revision::FIRST, |r, _| r.next().unwrap());
        let call = |called, operation, response| Call {
            called,
            returned: Some((called + 1, response)),
            operation,
        };
        let disable = Operation::Move(KeyEvent::Disable, revision(1));
        let lived = [
            call(1, Operation::Create, Response::State(KeyState::Enabled, revision(1))),
            call(3, disable, Response::State(KeyState::Disabled, revision(2))),
            call(5, disable, Response::Changed),
        ];
        let then = |state, number| {
            let read = call(7, Operation::Read, Response::State(state, revision(number)));
            is_linearizable(&Key::default(), &[&lived[..], &[read]].concat())
        };
        assert!(then(KeyState::Disabled, 2));
        assert!(!then(KeyState::Enabled, 1));
    }
}
