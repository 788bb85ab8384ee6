//! Shows a change of policies or credentials with its effect.

use std::io::{self, Write};

use serde::Serialize;

use crate::ui::effect::{Effect, durable};
use crate::ui::output::Show;

#[derive(Serialize)]
pub(super) struct Outcome<T> {
    #[serde(flatten)]
    pub(super) what: T,
    #[serde(flatten)]
    pub(super) effect: Effect,
    pub(super) durability: &'static str,
}

impl<T: Show> Show for Outcome<T> {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        self.what.table(out)?;
        self.effect.table(out)?;
        durable(out, Some(self.durability))
    }
}

#[derive(Serialize)]
pub(super) struct Deleted {
    pub(super) deleted: String,
}

impl Show for Deleted {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "deleted      {}", self.deleted)
    }
}

/// Builds an [`Outcome`] from a response that has an effect.
macro_rules! outcome {
    ($response:ident, $what:expr) => {
        &super::outcome::Outcome {
            what: $what,
            effect: crate::ui::effect::Effect::of(
                $response.effective_everywhere,
                $response.pending_in,
            ),
            durability: <twinkeep_client::v1::Durability as crate::ui::names::Named>::name(
                $response.durability,
            ),
        }
    };
}
pub(super) use outcome;
