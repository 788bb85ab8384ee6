//! `twinkeep access people`.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use crate::ui::output::{Format, Show, columns, show, time};

/// Most groups in a row of the table.
const GROUPS_SHOWN_MAX: usize = 5;

/// List the people who have called with a JWT in the last 180 days, with their last-seen names and
/// groups.
#[derive(Debug, clap::Args)]
pub(crate) struct People {
    /// Only those whose caller, name or one of whose groups contains this text, in any case.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
}

impl People {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let search = self.search.unwrap_or_default();
        let request = v1::ListPeopleRequest { search, page_size: 1000, ..Default::default() };
        let people = client.all_people(request).await?;
        show(format, &Listed { people: people.into_iter().map(Person::of).collect() })
    }
}

#[derive(Serialize)]
struct Listed {
    people: Vec<Person>,
}

#[derive(Serialize)]
struct Person {
    caller: String,
    display_name: String,
    issuer: String,
    groups: Vec<String>,
    has_unknown_groups: bool,
    /// A date in UTC.
    last_seen: String,
}

impl Person {
    fn of(person: v1::Person) -> Self {
        let v1::Person { caller, display_name, issuer, groups, has_unknown_groups, .. } = person;
        let last_seen = time(person.last_seen_unix_ms).split('T').take(1).collect();
        Self { caller, display_name, issuer, groups, has_unknown_groups, last_seen }
    }

    fn row(&self) -> [String; 5] {
        let prefix = format!("group:{}:", self.issuer);
        let names = self.groups.iter().map(|group| group.strip_prefix(&prefix).unwrap_or(group));
        let mut groups = Vec::from_iter(names.take(GROUPS_SHOWN_MAX).map(str::to_owned));
        let more = self.groups.len() - groups.len();
        groups.extend((more > 0).then(|| format!("({more} more)")));
        groups.extend(self.has_unknown_groups.then(|| "(unknown)".to_owned()));
        [&self.caller, &self.display_name, &self.issuer, &self.last_seen, &groups.join(", ")]
            .map(String::clone)
    }
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self.people.iter().map(Person::row).collect();
        columns(out, ["CALLER", "NAME", "ISSUER", "LAST SEEN", "GROUPS"], &rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn person_is_one_line_of_plain_text() {
        let person = Person::of(v1::Person {
            caller: "sso.eve".to_owned(),
            display_name: "a\u{1b}[2J\n\u{202e}".to_owned(),
            issuer: "sso".to_owned(),
            groups: (0..7).map(|number| format!("group:sso:{number}")).collect(),
            has_unknown_groups: false,
            last_seen_unix_ms: 1_800_000_000_000,
        });
        let mut out = Vec::new();
        Listed { people: vec![person] }.table(&mut out).unwrap();
        let row = r"sso.eve  a\u{1b}[2J\n\u{202e}  sso     2027-01-15  0, 1, 2, 3, 4, (2 more)";
        assert_eq!(Vec::from_iter(str::from_utf8(&out).unwrap().lines().skip(1)), [row]);
    }
}
