//! Callers in a page, and their display names.

use std::collections::BTreeSet;

use twinkeep_client::Client;

use super::{Block, Cell, Page};

/// A link to the page of a caller or group. The caller stays visible beside its display name,
/// because a person may be able to choose that.
#[derive(Default)]
pub(crate) struct Caller {
    pub(crate) name: String,
    /// If it is empty, [`Page::add_display_names`] looks it up.
    pub(crate) display_name: String,
    /// An identifier below the name; may be empty.
    pub(crate) id: String,
    pub(crate) href: String,
}

impl Page {
    /// Looks up the display names of all callers in the page. After a failure, it has none.
    pub(crate) async fn add_display_names(&mut self, client: &Client) {
        let mut unnamed = self.callers();
        unnamed.retain(|one| one.display_name.is_empty() && !one.name.starts_with("group:"));
        let callers: BTreeSet<_> = unnamed.iter().map(|one| one.name.clone()).collect();
        let names = client.display_names(callers).await;
        for caller in unnamed {
            caller.display_name = names.get(&caller.name).cloned().unwrap_or_default();
        }
    }

    fn callers(&mut self) -> Vec<&mut Caller> {
        let mut cells = Vec::new();
        for block in self.cards.iter_mut().flat_map(|card| &mut card.blocks) {
            match block {
                Block::Facts(facts) => cells.extend(facts.iter_mut().map(|(_, cell)| cell)),
                Block::Table(_, rows) => cells.extend(rows.iter_mut().flatten()),
                _ => {}
            }
        }
        let mut callers = Vec::new();
        for cell in cells {
            if let Cell::Callers(all) = cell {
                callers.extend(all);
            }
        }
        callers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_name_is_isolated_text_beside_its_caller() {
        let (name, display_name) = ("sso.eve".to_owned(), "<img src=x>".to_owned());
        let html = Cell::Callers(vec![Caller { name, display_name, ..Caller::default() }]);
        let html = html.to_string();
        assert!(html.contains("img src=x") && !html.contains("<img"), "{html}");
        assert!(html.contains("</bdi></a> <code>sso.eve</code>"), "{html}");
    }
}
