//! A finding, both as sentences for the terminal and in parts for the console.

use std::fmt;

use serde::Serialize;

/// A problem, or a note about the setup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The severity.
    pub level: Level,
    /// Names the kind of finding, for programs.
    pub code: &'static str,
    /// What was found.
    pub text: String,
    /// What to do.
    #[serde(rename = "way_out")]
    pub hint: String,
    /// The affected node, if the finding is about exactly one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// The affected instances, by id. Findings about expiry and quotas have the name instead.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<String>,
    /// The code of the finding that explains this one. Only programs are shown such a consequence.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub caused_by: Option<&'static str>,
    /// The parts of `text` and `hint`.
    #[serde(skip)]
    pub parts: Parts,
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Level {
    /// Action is needed.
    Warning,
    /// A consequence of the chosen setup.
    Note,
}

/// The parts that a finding's text and hint are joined from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parts {
    /// The node that the text starts with, as `node 3 `.
    pub subject: Option<u64>,
    /// The text between the subject and the detail.
    pub statement: String,
    /// The end of the text, which quotes a node's error. It starts with its separator.
    pub detail: String,
    /// The parts of the hint.
    pub remedy: Remedy,
}

/// What to do about a finding.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remedy {
    /// The instruction; empty if there is only a reference.
    pub action: String,
    /// A page of the documentation, and a section that may be empty.
    pub reference: Option<(&'static str, &'static str)>,
}

pub(crate) fn warning(
    code: &'static str,
    text: impl Into<String>,
    remedy: impl Into<Remedy>,
) -> Finding {
    Finding::new(Level::Warning, code, text.into(), remedy.into())
}

pub(crate) fn note(
    code: &'static str,
    text: impl Into<String>,
    remedy: impl Into<Remedy>,
) -> Finding {
    Finding::new(Level::Note, code, text.into(), remedy.into())
}

impl Finding {
    pub(crate) fn new(level: Level, code: &'static str, text: String, remedy: Remedy) -> Self {
        let hint = remedy.to_string();
        let parts = Parts { subject: None, statement: text.clone(), detail: String::new(), remedy };
        Self { level, code, text, hint, node: None, instances: Vec::new(), caused_by: None, parts }
    }

    /// Sets the affected node, and starts the text with `node ID`.
    pub(crate) fn with_subject(mut self, node: u64) -> Self {
        self.text = format!("node {node} {}", self.text);
        self.parts.subject = Some(node);
        self.with_node(node)
    }

    /// Sets the affected node, which the text already names.
    pub(crate) fn with_node(self, node: impl Into<Option<u64>>) -> Self {
        Self { node: node.into(), ..self }
    }

    pub(crate) fn with_instances<'a>(
        self,
        instances: impl IntoIterator<Item = &'a String>,
    ) -> Self {
        Self { instances: instances.into_iter().cloned().collect(), ..self }
    }

    /// Ends the text with a node's error.
    pub(crate) fn with_detail(mut self, detail: String) -> Self {
        self.text += &detail;
        self.parts.detail = detail;
        self
    }
}

impl Remedy {
    /// Returns a remedy that only refers to the documentation.
    #[must_use]
    pub fn page(page: &'static str, section: &'static str) -> Self {
        Self::from("").see(page, section)
    }

    /// Adds a reference to the documentation.
    #[must_use]
    pub fn see(self, page: &'static str, section: &'static str) -> Self {
        Self { reference: Some((page, section)), ..self }
    }
}

impl From<String> for Remedy {
    fn from(action: String) -> Self {
        Self { action, reference: None }
    }
}

impl From<&str> for Remedy {
    fn from(action: &str) -> Self {
        action.to_owned().into()
    }
}

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.action)?;
        let Some((page, section)) = self.reference else { return Ok(()) };
        let separator = if self.action.is_empty() { "" } else { "; " };
        let comma = if section.is_empty() { "" } else { ", " };
        write!(f, "{separator}see {page}{comma}{section}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{json, to_value};

    use super::*;

    #[test]
    fn json_has_the_joined_sentences_and_only_the_fields_that_apply() {
        let remedy = Remedy::from("fix it").see("runbook.md", "hsm-down");
        let finding =
            warning("hsm-down", "cannot reach kst-1", remedy).with_detail(": timeout".to_owned());
        let finding = finding.with_subject(3).with_instances([&"kst-1".to_owned()]);
        let expected = json!({
            "level": "WARNING",
            "code": "hsm-down",
            "text": "node 3 cannot reach kst-1: timeout",
            "way_out": "fix it; see runbook.md, hsm-down",
            "node": 3,
            "instances": ["kst-1"],
        });
        assert_eq!(to_value(&finding).unwrap(), expected);
        assert_eq!(finding.parts.statement, "cannot reach kst-1");

        let general = note("a", "b", Remedy::page("backups.md", ""));
        let expected =
            json!({"level": "NOTE", "code": "a", "text": "b", "way_out": "see backups.md"});
        assert_eq!(to_value(general).unwrap(), expected);
    }
}
