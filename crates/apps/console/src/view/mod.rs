//! The parts that pages are made of. Each holds plain text, and its template escapes it.

mod advice;
pub(crate) mod assets;
mod caller;
mod chart;
mod form;
mod text;

pub(crate) use advice::Advice;
use askama::Template;
use askama::filters::HtmlSafe;
pub(crate) use caller::Caller;
pub(crate) use chart::{Chart, Series};
pub(crate) use form::{Choice, Field, Form, Kind};
use http::StatusCode;
pub(crate) use text::{
    DAY_MS, date, duration, node_label, now_ms, number, pretty, sentence, shortened, tag_texts,
    time, url, words,
};
use twinkeep_client::v1::ErrorReason;

use crate::need::Need;
use crate::problem::{Problem, Result};

// Only templates may be nested without escaping. No template uses the `safe` filter.
impl HtmlSafe for Action {}
impl HtmlSafe for Advice {}
impl HtmlSafe for Block {}
impl HtmlSafe for Cell {}
impl HtmlSafe for Chart {}
impl HtmlSafe for Field {}
impl HtmlSafe for Form {}

/// Path, label and icon.
fn sections() -> [(&'static str, &'static str, &'static str); 8] {
    [
        ("", t!("overview"), "M3 12h4l3-8 4 16 3-8h4"),
        ("instances", t!("instances"), "M4 4h16v7H4zM4 14h16v7H4zM8 7.5h.01M8 17.5h.01"),
        ("keys", t!("keys"), "M11 13a4.5 4.5 0 1 0 .01.01L20 4M16 8l3 3"),
        ("secrets", t!("secrets"), "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4M12 15v2"),
        ("access", t!("access"), "M12 3a4 4 0 1 0 .01 0M4 21a8 7 0 0 1 16 0"),
        ("networks", t!("networks"), "M9 3h6v5H9zM3 16h6v5H3zM15 16h6v5h-6zM12 8v4M6 16v-4h12v4"),
        ("audit", t!("audit"), "M5 3h14v18H5zM9 8h6M9 12h6M9 16h3"),
        ("operations", t!("operations"), "M4 7h16M4 17h16M9 4v6M15 14v6"),
    ]
}

#[derive(Template)]
#[template(path = "layout.html")]
pub(crate) struct Layout<'a> {
    pub(crate) base: &'a str,
    pub(crate) here: &'a str,
    pub(crate) section: &'a str,
    /// Empty if it has no name.
    pub(crate) region: &'a str,
    pub(crate) context: &'a str,
    pub(crate) contexts: &'a [String],
    pub(crate) caller: &'a str,
    pub(crate) csrf: &'a str,
    pub(crate) notice: Option<Block>,
    pub(crate) page: &'a Page,
}

#[derive(Default)]
pub(crate) struct Page {
    pub(crate) status: StatusCode,
    pub(crate) title: String,
    pub(crate) summary: String,
    pub(crate) badge: Option<Cell>,
    pub(crate) parent: Option<Action>,
    pub(crate) actions: Vec<Action>,
    /// With whether each is the current one.
    pub(crate) tabs: Vec<(Action, bool)>,
    pub(crate) cards: Vec<Card>,
    /// Whether the script refreshes it.
    pub(crate) is_live: bool,
}

impl Page {
    pub(crate) fn new(title: impl Into<String>, summary: impl Into<String>) -> Self {
        Self { title: title.into(), summary: summary.into(), ..Self::default() }
    }

    pub(crate) fn failed(problem: &Problem) -> Self {
        let cards = vec![Card::bare([Block::from(problem)])];
        let is_live = problem.status == StatusCode::SERVICE_UNAVAILABLE;
        Self { status: problem.status, cards, is_live, ..Self::new(problem.title(), "") }
    }
}

pub(crate) struct Card {
    title: String,
    class: &'static str,
    actions: Vec<Action>,
    blocks: Vec<Block>,
}

impl Card {
    pub(crate) fn new(title: impl Into<String>, blocks: impl Into<Vec<Block>>) -> Self {
        Self { title: title.into(), class: "card", actions: Vec::new(), blocks: blocks.into() }
    }

    /// A part of a page that may fail by itself.
    pub(crate) fn loaded(title: &str, blocks: Result<Vec<Block>>) -> Self {
        Self::new(title, blocks.unwrap_or_else(|problem| vec![Block::from(&problem)]))
    }

    pub(crate) fn bare(blocks: impl Into<Vec<Block>>) -> Self {
        Self { class: "bare", ..Self::new("", blocks) }
    }

    pub(crate) fn half(self) -> Self {
        Self { class: "card half", ..self }
    }

    pub(crate) fn third(self) -> Self {
        Self { class: "card third", ..self }
    }

    pub(crate) fn narrow(self) -> Self {
        Self { class: "card narrow", ..self }
    }

    pub(crate) fn with(mut self, actions: impl IntoIterator<Item = Action>) -> Self {
        self.actions.extend(actions);
        self
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Warn,
    Bad,
    Info,
}

impl Tone {
    const fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Warn => "warn",
            Self::Bad => "bad",
            Self::Info => "info",
        }
    }
}

/// The heading of a column.
#[derive(Default)]
pub(crate) struct Heading {
    pub(crate) label: &'static str,
    /// The link that sorts by the column; may be empty.
    pub(crate) href: String,
    /// `ascending` or `descending` if the table is sorted by the column, and otherwise empty.
    pub(crate) order: &'static str,
}

#[derive(Template)]
#[template(path = "block.html")]
pub(crate) enum Block {
    /// A heading, which may be empty, and a text in which backticks mark code.
    Note(Tone, String, String),
    /// A problem, and the link to its remedy.
    Remedy(Tone, String, Action),
    Advice(Advice),
    /// A paragraph of the English manual.
    Manual(String),
    /// What is missing, and what to do next.
    Empty(String, String),
    Facts(Vec<(&'static str, Cell)>),
    /// Headings, rows.
    Table(Vec<Heading>, Vec<Vec<Cell>>),
    /// Rows with something at each end.
    List(Vec<(Cell, Cell)>),
    /// Label, usage, limit.
    Meter(&'static str, Option<u64>, Option<u64>),
    /// Label, text to copy.
    Code(&'static str, String),
    /// The same, hidden again after a minute.
    Revealed(&'static str, String),
    /// File name, text to copy or download.
    File(String, String),
    Actions(Vec<Action>),
    /// A list's total, and the actions on its selected rows.
    Toolbar(String, Vec<Action>),
    /// The policy editor's result, the line of its error or 0, and the policy in JSON.
    Preview(Vec<Block>, u32, String),
    Chart(Chart),
    Form(Box<Form>),
}

impl Block {
    pub(crate) fn note(tone: Tone, text: impl Into<String>) -> Self {
        Self::Note(tone, String::new(), text.into())
    }

    /// Shows secret bytes as text if a browser keeps that text unchanged, and otherwise in Base64.
    pub(crate) fn revealed(bytes: &[u8]) -> Self {
        use base64::prelude::{BASE64_STANDARD, Engine as _};
        match str::from_utf8(bytes) {
            Ok(text) if !text.contains(|c: char| c.is_control() && !"\n\t".contains(c)) => {
                Self::Revealed(t!("revealed-text"), text.to_owned())
            }
            _ => Self::Revealed(t!("revealed-base64"), BASE64_STANDARD.encode(bytes)),
        }
    }

    pub(crate) fn empty(title: &str, next: &str) -> Self {
        Self::Empty(title.to_owned(), next.to_owned())
    }

    pub(crate) fn table(
        headings: &[&'static str],
        rows: impl IntoIterator<Item = Vec<Cell>>,
    ) -> Self {
        let headings = headings.iter().map(|&label| Heading { label, ..Heading::default() });
        Self::Table(headings.collect(), rows.into_iter().collect())
    }

    /// Shows the links to the first, the previous and the next page.
    pub(crate) fn pager(links: [Option<String>; 3]) -> Self {
        let labels = [t!("list-first"), t!("list-previous"), t!("list-next")];
        let links = labels.into_iter().zip(links);
        Self::Actions(links.filter_map(|(label, href)| Some(Action::link(label, href?))).collect())
    }

    /// Replaces a table that has no rows.
    pub(crate) fn or_empty(self, title: &str, next: &str) -> Self {
        match self {
            Self::Table(_, rows) if rows.is_empty() => Self::empty(title, next),
            other => other,
        }
    }
}

impl From<&Problem> for Block {
    fn from(problem: &Problem) -> Self {
        let text = problem.translated().unwrap_or_else(|| sentence(&problem.message));
        if let Some(instance) = problem.stopped_instance.as_deref() {
            let href = url("instances/view", &[("instance", instance)]);
            return Self::Remedy(Tone::Bad, text, Action::link(t!("problem-open-instance"), href));
        }
        let remedy = match (&problem.need, problem.reason) {
            (Some(need), _) => Action::link(t!("get-access"), need.href()),
            (_, Some(ErrorReason::ApprovalRequired)) => {
                Action::link(t!("approvals"), "access/approvals")
            }
            (_, Some(ErrorReason::NetworkDenied)) => Action::link(t!("networks"), "networks"),
            _ if problem.status == StatusCode::FORBIDDEN => {
                Action::link(t!("access-your-access"), "access/me")
            }
            _ if problem.status == StatusCode::SERVICE_UNAVAILABLE => {
                return Self::Remedy(Tone::Bad, text, Action::link(t!("overview"), "./"));
            }
            _ => return Self::note(Tone::Bad, text),
        };
        Self::Remedy(Tone::Info, text, remedy)
    }
}

#[derive(Template)]
#[template(path = "cell.html")]
pub(crate) enum Cell {
    Text(String),
    /// An identifier, with a button to copy it.
    Id(String),
    /// Name, identifier below it, link. The last two may be empty.
    Name(String, String, String),
    Callers(Vec<Caller>),
    Badge(Tone, String),
    /// A badge, and below it the reason.
    Explained(Tone, &'static str, String),
    Chips(Vec<String>),
    /// Chips, which are links unless their `href` is empty.
    Links(Vec<Action>),
    /// A row's checkbox: value, label.
    Select(String, String),
    /// A summary that opens to preformatted text.
    Details(String, String),
    Actions(Vec<Action>),
}

impl Cell {
    pub(crate) fn badge(tone: Tone, text: impl Into<String>) -> Self {
        Self::Badge(tone, text.into())
    }

    pub(crate) fn name(name: &str, id: &str, href: &str) -> Self {
        Self::Name(name.to_owned(), id.to_owned(), href.to_owned())
    }

    /// Returns how many columns of a list of facts it fills.
    fn columns(&self) -> usize {
        match self {
            Self::Text(text) | Self::Id(text) | Self::Name(text, ..) => {
                text.len().div_ceil(28).clamp(1, 4)
            }
            Self::Callers(all) if all.iter().any(|one| one.name.len() > 28) => 2,
            _ => 1,
        }
    }

    pub(crate) fn on_off(is_on: bool) -> Self {
        Self::from(if is_on { t!("on") } else { t!("off") })
    }
}

impl<T: AsRef<str>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self::Text(text.as_ref().to_owned())
    }
}

/// Builds a table row from cells and texts.
macro_rules! row {
    ($($cell:expr),* $(,)?) => { vec![$($crate::view::Cell::from($cell)),*] };
}

/// Builds a list of labelled cells and texts.
macro_rules! facts {
    ($(($label:expr, $cell:expr)),* $(,)?) => {
        $crate::view::Block::Facts(vec![$(($label, $crate::view::Cell::from($cell))),*])
    };
}
pub(crate) use {facts, row};

#[derive(Template, Clone, Default)]
#[template(path = "action.html")]
pub(crate) struct Action {
    pub(crate) label: String,
    pub(crate) href: String,
    pub(crate) class: &'static str,
    /// Why the user cannot take it.
    pub(crate) needs: Option<Need>,
    /// The position, if it is shown as a switch.
    pub(crate) switch: Option<bool>,
    /// The CSRF token, if it acts at once instead of opening a form.
    pub(crate) post: Option<String>,
}

impl Action {
    pub(crate) fn link(label: impl Into<String>, href: impl Into<String>) -> Self {
        Self { label: label.into(), href: href.into(), ..Self::default() }
    }

    pub(crate) fn primary(self) -> Self {
        Self { class: "primary", ..self }
    }

    /// Does not grey the link out if it leads to a missing permission first.
    pub(crate) fn inviting(self) -> Self {
        Self { href: self.needs.map_or(self.href, |need| need.href()), needs: None, ..self }
    }

    pub(crate) fn danger(self) -> Self {
        Self { class: "danger", ..self }
    }
}
