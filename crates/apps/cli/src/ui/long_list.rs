//! Formats a list in parts while its pages arrive, so that memory does not grow with its length.
//!
//! Together, the parts are the same JSON or YAML document as that of the whole list. A table's
//! columns widen from the part on that needs it.

use serde::Serialize;
use serde_json::json;

use super::output::{Format, columns, safe_json};
use super::yaml;

/// Entries that are collected for a part. A shorter list is printed whole or not at all.
const PART_ENTRIES: usize = 1000;
/// Spaces between two columns.
const GAP: usize = 2;

/// An entry of a list whose table has `N` columns.
pub(crate) trait Entry<const N: usize>: Serialize {
    /// The document's only field, which holds the entries.
    const LIST: &'static str;
    /// The titles of the columns, in ASCII.
    const HEAD: [&'static str; N];

    /// Returns the entry's cells.
    fn row(&self) -> [String; N];
}

/// A list that is being printed.
pub(crate) struct LongList<E, const N: usize> {
    format: Format,
    pending: Vec<E>,
    has_begun: bool,
    /// The titles, padded to the widths of their columns so far.
    head: [String; N],
}

impl<E: Entry<N>, const N: usize> LongList<E, N> {
    pub(crate) fn new(format: Format) -> Self {
        Self { format, pending: Vec::new(), has_begun: false, head: E::HEAD.map(str::to_owned) }
    }

    /// Adds a page, and returns the text to print now, which may be empty.
    pub(crate) fn add(
        &mut self,
        page: impl Iterator<Item = E>,
        is_last: bool,
    ) -> anyhow::Result<String> {
        self.pending.extend(page);
        if !is_last && self.pending.len() < PART_ENTRIES {
            return Ok(String::new());
        }
        let part = std::mem::take(&mut self.pending);
        let has_begun = std::mem::replace(&mut self.has_begun, true);
        let text = match self.format {
            Format::Json => return json_part(&part, has_begun, is_last),
            Format::Yaml => yaml::document(&json!({ E::LIST: part })),
            Format::Table => self.table(&part)?,
        };
        // The first line has the titles, or the name of the field.
        Ok(match text.split_once('\n') {
            Some((_, entries)) if has_begun => entries.to_owned(),
            _ => text,
        })
    }

    fn table(&mut self, part: &[E]) -> anyhow::Result<String> {
        let (mut bytes, rows) = (Vec::new(), Vec::from_iter(part.iter().map(E::row)));
        columns(&mut bytes, self.head.each_ref().map(String::as_str), &rows)?;
        let text = String::from_utf8(bytes)?;
        let mut line = text.lines().next().unwrap_or_default();
        for (title, padded) in E::HEAD.iter().zip(&mut self.head) {
            let rest = line.get(title.len()..).unwrap_or_default().trim_start();
            let width = (line.len() - rest.len()).saturating_sub(GAP);
            (*padded, line) = (format!("{title:width$}"), rest);
        }
        Ok(text)
    }
}

fn json_part<E: Entry<N>, const N: usize>(
    part: &[E],
    has_begun: bool,
    is_last: bool,
) -> anyhow::Result<String> {
    let mut text = if has_begun { String::new() } else { format!("{{\n  \"{}\": [", E::LIST) };
    for (index, entry) in part.iter().enumerate() {
        text += if has_begun || index > 0 { ",\n    " } else { "\n    " };
        text += &serde_json::to_string_pretty(entry)?.replace('\n', "\n    ");
    }
    if is_last {
        text += if has_begun || !part.is_empty() { "\n  ]\n}\n" } else { "]\n}\n" };
    }
    Ok(safe_json(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Serialize)]
    struct Named {
        name: String,
        numbers: [usize; 1],
    }

    impl Entry<2> for Named {
        const LIST: &'static str = "all";
        const HEAD: [&'static str; 2] = ["NAME", "NUMBER"];

        fn row(&self) -> [String; 2] {
            [self.name.clone(), self.numbers[0].to_string()]
        }
    }

    fn whole(format: Format, all: &[Named]) -> String {
        let (document, mut table) = (json!({ "all": all }), Vec::new());
        columns(&mut table, Named::HEAD, &Vec::from_iter(all.iter().map(Named::row))).unwrap();
        match format {
            Format::Json => safe_json(&serde_json::to_string_pretty(&document).unwrap()) + "\n",
            Format::Yaml => yaml::document(&document),
            Format::Table => String::from_utf8(table).unwrap(),
        }
    }

    #[test]
    fn parts_add_up_to_the_whole_list_and_no_more_than_a_part_is_held() {
        let name = |number| if number == 0 { "the widest\n订单\u{202e}" } else { "x" }.to_owned();
        for format in [Format::Table, Format::Json, Format::Yaml] {
            for count in [0, 1, PART_ENTRIES, 2 * PART_ENTRIES + 1] {
                let all = Vec::from_iter((0..count).map(|n| Named { name: name(n), numbers: [n] }));
                let (mut list, mut text) = (LongList::new(format), String::new());
                for page in all.chunks(100) {
                    text += &list.add(page.iter().cloned(), false).unwrap();
                    assert!(list.pending.len() < PART_ENTRIES);
                }
                text += &list.add(std::iter::empty(), true).unwrap();
                assert!(text == whole(format, &all), "{count} as {format:?}");
            }
        }
    }
}
