//! Seals, backups, the root key and the CAs.

pub(super) mod backups;
pub(super) mod seals;
pub(super) mod trust;

use crate::view::{Action, Card, Page};

fn page(path: &str, summary: &str, cards: Vec<Card>) -> Page {
    let tabs = [
        (t!("operations-seals"), "operations"),
        (t!("operations-backups"), "operations/backups"),
        (t!("operations-trust"), "operations/trust"),
    ];
    let tabs = tabs.map(|(label, href)| (Action::link(label, href), href == path)).into();
    Page { tabs, cards, is_live: true, ..Page::new(t!("operations"), summary) }
}
