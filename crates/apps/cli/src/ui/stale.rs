//! The flags that control key use on a node that has lost contact with the leader. A key without
//! its own setting inherits the instance's.

use twinkeep_client::v1::{self, when_stale::Choice};

/// The choice, as it is typed.
#[derive(Debug, clap::Args)]
pub(crate) struct WhenStale {
    /// Refuse key use on a node without leader contact. A disable takes effect everywhere within
    /// one freshness lease.
    #[arg(long, conflicts_with = "grace_s")]
    fail_closed: bool,
    /// Allow key use for this long on a node without leader contact, at most one day.
    /// Default: 30s. A revocation does not wait out a longer period, and is pending meanwhile.
    #[arg(long = "grace", value_name = "DURATION")]
    #[arg(value_parser = super::duration::seconds_with_unit(0..=u32::MAX))]
    grace_s: Option<u32>,
}

impl WhenStale {
    /// Returns the choice for the wire; `None` where there is none.
    pub(crate) fn chosen(&self) -> Option<v1::WhenStale> {
        let choice = match (self.fail_closed, self.grace_s) {
            (true, _) => Choice::FailClosed(v1::FailClosed {}),
            (false, Some(seconds)) => Choice::GraceS(seconds),
            (false, None) => return None,
        };
        Some(v1::WhenStale { choice: Some(choice) })
    }
}

/// A change of the choice.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct NewPeriod {
    /// The new period, at most one day. A revocation waits out up to 30s, and is pending during a
    /// longer period.
    #[arg(long = "grace", value_name = "DURATION")]
    #[arg(value_parser = super::duration::seconds_with_unit(0..=u32::MAX))]
    grace_s: Option<u32>,
    /// Refuse key use on a node without leader contact.
    #[arg(long)]
    fail_closed: bool,
    /// Remove the choice: a key inherits its instance's, and an instance gets the default of 30s.
    #[arg(long)]
    inherit: bool,
}

impl NewPeriod {
    pub(crate) fn chosen(&self) -> Option<v1::WhenStale> {
        let Self { grace_s, fail_closed, inherit } = *self;
        WhenStale { fail_closed, grace_s }.chosen().filter(|_| !inherit)
    }
}

/// The JSON value for an instance without a choice.
pub(crate) const DEFAULT: &str = "the default";

/// The JSON value for a key without its own choice. Programs compare it.
pub(crate) const INHERITED: &str = "as its instance says";

/// Explains the result of [`words`] in a table.
pub(crate) fn sentence(words: &str) -> String {
    match words {
        INHERITED => "inherited from the instance".to_owned(),
        DEFAULT => "the default: 30 s, or one hour below cluster version 27".to_owned(),
        _ => format!("{words} on a node that has lost contact with the leader"),
    }
}

/// Describes a choice, or the default without one.
pub(crate) fn words(when_stale: Option<&v1::WhenStale>, without: &str) -> String {
    match when_stale.and_then(|when_stale| when_stale.choice.as_ref()) {
        Some(Choice::FailClosed(_)) => "not used".to_owned(),
        Some(Choice::GraceS(seconds)) => format!("used for {seconds} s"),
        None => without.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Typed {
        #[command(flatten)]
        when_stale: WhenStale,
    }

    fn said(arguments: &[&str]) -> Option<String> {
        let typed = Typed::try_parse_from([&["typed"], arguments].concat()).ok()?;
        Some(words(typed.when_stale.chosen().as_ref(), "as ever"))
    }

    #[test]
    fn stale_policy_is_shown_as_typed_and_flags_are_exclusive() {
        assert_eq!(said(&[]).as_deref(), Some("as ever"));
        assert_eq!(said(&["--fail-closed"]).as_deref(), Some("not used"));
        assert_eq!(said(&["--grace", "90s"]).as_deref(), Some("used for 90 s"));
        assert_eq!(said(&["--grace", "90s", "--fail-closed"]), None);
    }
}
