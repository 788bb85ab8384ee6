//! A finding and the links to its remedy.

use askama::Template;

use super::Action;

#[derive(Template)]
#[template(path = "advice.html")]
pub(crate) struct Advice {
    /// Otherwise the lines are folded.
    pub(crate) is_warning: bool,
    pub(crate) title: String,
    /// Stands in for the English `lines`, which are then folded; may be empty.
    pub(crate) translated: &'static str,
    pub(crate) lines: Vec<String>,
    pub(crate) actions: Vec<Action>,
}
