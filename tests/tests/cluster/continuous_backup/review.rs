//! Reads `restore-review.txt`.

use anyhow::{Context as _, ensure};

const APPLIED: &str = "applied again from after the point: ";
const TO_REVIEW: &str = "to review: ";

#[derive(Debug)]
pub(super) struct Line {
    /// `KIND NAME`, without the instance.
    pub(super) subject: String,
    pub(super) detail: String,
}

#[derive(Debug)]
pub(super) struct Review {
    pub(super) applied: Vec<Line>,
    pub(super) to_review: Vec<Line>,
}

impl Review {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        Ok(Self { applied: section(text, APPLIED)?, to_review: section(text, TO_REVIEW)? })
    }

    pub(super) fn lines(&self) -> impl Iterator<Item = &Line> {
        self.applied.iter().chain(&self.to_review)
    }

    pub(super) fn mentions(&self, subject: &str) -> bool {
        self.lines().any(|line| line.subject == subject)
    }

    pub(super) fn has_applied(&self, subject: &str) -> bool {
        self.applied.iter().any(|line| line.subject == subject)
    }

    /// Returns the position of the first line to review that has this subject and word.
    pub(super) fn find(&self, subject: &str, word: &str) -> anyhow::Result<usize> {
        let is_match = |line: &Line| line.subject == subject && line.detail.contains(word);
        let position = self.to_review.iter().position(is_match);
        position.with_context(|| format!("the review has no line for {subject} with `{word}`"))
    }
}

fn section(text: &str, heading: &str) -> anyhow::Result<Vec<Line>> {
    let mut rest = text.lines();
    let Some(count) = rest.find_map(|line| line.strip_prefix(heading)) else {
        return Ok(Vec::new());
    };
    let mut lines = Vec::new();
    let rest = rest.take_while(|line| !line.starts_with(APPLIED) && !line.starts_with(TO_REVIEW));
    for line in rest.filter_map(|line| line.strip_prefix("  ")) {
        let (subject, detail) =
            line.split_once(": ").with_context(|| format!("no detail: {line}"))?;
        let subject = subject.split_once(" in ").map_or(subject, |(subject, _)| subject);
        lines.push(Line { subject: subject.to_owned(), detail: detail.to_owned() });
    }
    ensure!(count.parse() == Ok(lines.len()), "`{heading}` has a wrong count:\n{text}");
    Ok(lines)
}
