//! The console's guide, and the pages that findings refer to. They are embedded, so they match the
//! release and need no internet access.

use std::mem::take;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use crate::problem::{Problem, Result};
use crate::request::{Reply, Request};
use crate::view::{Action, Block, Card, Page, url};

macro_rules! page {
    ($path:literal) => {
        ($path, include_str!(concat!("../../../../../docs/", $path)))
    };
}

/// By path under `docs/`.
const PAGES: [(&str, &str); 11] = [
    page!("guides/console.md"),
    page!("runbook.md"),
    page!("operations/incidents.md"),
    page!("operations/prepare.md"),
    page!("operations/disk-failures.md"),
    page!("operations/expired-certificates.md"),
    page!("operations/stolen-credentials.md"),
    page!("operations/quorum-loss.md"),
    page!("reference/recovery.md"),
    page!("reference/snapshot-files.md"),
    page!("operations/auto-unseal.md"),
];

struct Section {
    path: &'static str,
    title: &'static str,
    markdown: &'static str,
}

fn anchor(title: &str) -> String {
    title.to_lowercase().replace(' ', "-").replace(|c: char| c != '-' && !c.is_alphanumeric(), "")
}

impl Section {
    fn find(page: &str, section: &str) -> Option<Self> {
        let (path, text) = PAGES
            .into_iter()
            .find(|(path, _)| path.rsplit('/').next() == page.rsplit('/').next())?;
        let mut sections = text.split("\n## ").filter_map(|section| section.split_once('\n'));
        let (title, markdown) = sections.find(|(title, _)| anchor(title) == anchor(section))?;
        Some(Self { path, title, markdown })
    }

    fn link(&self, label: &str) -> Action {
        Action::link(label, url("help", &[("page", self.path), ("section", &anchor(self.title))]))
    }

    /// Links to embedded sections become buttons after their paragraph. Others name their file.
    fn blocks(&self) -> Vec<Block> {
        let (mut blocks, mut links) = (Vec::new(), Vec::new());
        let (mut text, mut after_link) = (String::new(), String::new());
        let mut numbers = Vec::new();
        for event in Parser::new_ext(self.markdown, Options::ENABLE_TABLES) {
            if ends_paragraph(&event) && !text.is_empty() {
                blocks.extend([Block::Manual(take(&mut text)), Block::Actions(take(&mut links))]);
            }
            match event {
                Event::Text(part) => text += &part,
                Event::Code(code) => text += &format!("`{code}`"),
                Event::SoftBreak => text += " ",
                Event::Start(Tag::TableCell) if !text.is_empty() => text += " — ",
                Event::Start(Tag::List(first)) => numbers.push(first.map(|first| first..)),
                Event::End(TagEnd::List(_)) => _ = numbers.pop(),
                Event::Start(Tag::Item) => {
                    let number = numbers.last_mut().and_then(|list| list.as_mut()?.next());
                    text = number.map_or("• ".to_owned(), |number| format!("{number}. "));
                }
                Event::Start(Tag::Link { dest_url, .. }) => {
                    let (page, section) = dest_url.split_once('#').unwrap_or((&dest_url, ""));
                    let page = if page.is_empty() { self.path } else { page };
                    match Self::find(page, section) {
                        Some(other) => links.push(other.link(other.title)),
                        None => after_link = format!(" (`{}`)", page.trim_start_matches("../")),
                    }
                }
                Event::End(TagEnd::Link) => text += &take(&mut after_link),
                Event::End(TagEnd::CodeBlock) => blocks
                    .push(Block::Code(t!("help-example"), take(&mut text).trim_end().to_owned())),
                _ => {}
            }
        }
        blocks
    }
}

fn ends_paragraph(event: &Event<'_>) -> bool {
    use TagEnd::{Heading, Item, Paragraph, TableHead, TableRow};
    matches!(
        event,
        Event::Start(Tag::CodeBlock(_) | Tag::List(_))
            | Event::End(Heading(_) | Item | Paragraph | TableHead | TableRow)
    )
}

/// Returns a link to a section, if the console embeds it.
pub(super) fn link(page: &str, section: &str) -> Option<Action> {
    Some(Section::find(page, section)?.link(t!("help")))
}

/// Lists the sections of every page.
fn contents() -> Page {
    let card = |(path, text): (&'static str, &'static str)| {
        let mut parts = text.split("\n## ").filter_map(|part| part.split_once('\n'));
        let title = parts.next().map_or(path, |(title, _)| title.trim_start_matches("# "));
        let links = parts.map(|(title, markdown)| Section { path, title, markdown }.link(title));
        Card::new(title, [Block::Actions(links.collect())])
    };
    Page { cards: PAGES.map(card).into(), ..Page::new(t!("help-title"), t!("help-summary")) }
}

pub(super) async fn show(r: &Request<'_>) -> Result<Reply> {
    if !r.query.has("page") {
        return Ok(contents().into());
    }
    let section =
        Section::find(r.query.raw("page"), r.query.raw("section")).ok_or_else(Problem::no_page)?;
    let mut page = Page::new(section.title, t!("help-source", path = section.path));
    page.parent = Some(Action::link(t!("help-title"), "help"));
    page.cards = vec![Card::new("", section.blocks())];
    Ok(page.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_of_remedies_become_links() {
        for (page, section, exists) in [
            ("auto-unseal.md", "troubleshooting", true),
            ("incidents.md", "the seal", true),
            ("incidents.md", "loss of a zone and the witness", true),
            ("runbook.md", "zone-not-counted-on", true),
            ("operations/disk-failures.md", "failed-sync", true),
            ("backups.md", "", false),
        ] {
            assert_eq!(link(page, section).is_some(), exists, "{page}, {section}");
        }
    }
}
