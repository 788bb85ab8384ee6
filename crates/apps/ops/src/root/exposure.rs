//! The list of what a compromise of the root key affects: `twinkeep cluster root-key --exposure`.

use std::collections::BTreeMap;
use std::io::{self, Write};

use serde::Serialize;
use twinkeep_cli_base::ui::output::{Show, columns, plain, time};
use twinkeep_client::v1::ExposureKind as Kind;
use twinkeep_client::{Client, Error, v1};

/// The kinds that a recovery revokes.
const REVOKED: [Kind; 6] = [
    Kind::Certificate,
    Kind::Token,
    Kind::AccessKey,
    Kind::ClientKey,
    Kind::JwtIssuer,
    Kind::LoginRole,
];

#[derive(Serialize)]
pub(super) struct Exposure {
    /// `None` for a recovery that has not happened.
    recovered: Option<String>,
    entries: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    kind: String,
    instance_id: Option<String>,
    name: String,
    detail: String,
    aliases: Vec<String>,
    reason: String,
    remedy: String,
    /// Whether the recovery revokes it.
    revoked: bool,
}

impl From<v1::Exposure> for Entry {
    fn from(entry: v1::Exposure) -> Self {
        let kind = entry.kind();
        let name = kind.as_str_name().trim_start_matches("EXPOSURE_KIND_");
        Self {
            kind: name.to_lowercase().replace('_', "-"),
            instance_id: Some(entry.instance_id).filter(|id| !id.is_empty()),
            name: entry.name,
            detail: entry.detail,
            aliases: entry.aliases,
            reason: entry.reason,
            remedy: entry.remedy,
            revoked: REVOKED.contains(&kind),
        }
    }
}

impl Entry {
    fn row(&self) -> [String; 4] {
        let instance = self.instance_id.as_deref().unwrap_or("-").to_owned();
        let detail = match self.aliases.as_slice() {
            [] => self.detail.clone(),
            aliases => format!("{} ({})", self.detail, aliases.join(", ")),
        };
        [self.kind.clone(), instance, self.name.clone(), detail]
    }
}

impl Exposure {
    /// Reads all pages. `planned` asks what a new recovery would affect.
    pub(super) async fn read(client: &Client, planned: bool) -> Result<Self, Error> {
        let (mut entries, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = v1::ListExposureRequest { planned, page_token, ..Default::default() };
            let page = client.list_exposure(request).await?;
            entries.extend(page.entries.into_iter().map(Entry::from));
            if page.next_page_token.is_empty() {
                let recovered = Some(page.recovered_unix_ms).filter(|at_ms| *at_ms != 0).map(time);
                return Ok(Self { recovered, entries });
            }
            page_token = page.next_page_token;
        }
    }

    /// Counts the entries that are revoked, or the others, such as `secret: 2, token: 1`.
    pub(super) fn counts(&self, revoked: bool) -> String {
        let mut counts = BTreeMap::<&str, usize>::new();
        for entry in self.entries.iter().filter(|entry| entry.revoked == revoked) {
            *counts.entry(entry.kind.as_str()).or_default() += 1;
        }
        let counts: Vec<_> =
            counts.iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
        if counts.is_empty() { "none recorded".to_owned() } else { counts.join(", ") }
    }

    /// Writes the credentials that the recovery revokes.
    pub(super) fn write_revoked(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "These credentials stop working at the switch. So does every unrecorded certificate, \
             such as the first\nadmin's and those from before cluster version 13. Every client \
             needs the new endpoint-root.pem."
        )?;
        self.write_entries(out, true)
    }

    /// Writes one table for each reason.
    fn write_entries(&self, out: &mut dyn Write, revoked: bool) -> io::Result<()> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for entry in self.entries.iter().filter(|entry| entry.revoked == revoked) {
            groups.entry((&entry.reason, &entry.remedy)).or_default().push(entry.row());
        }
        for ((reason, remedy), rows) in groups {
            writeln!(out)?;
            if !reason.is_empty() {
                writeln!(out, "Reason: {}\nRemedy: {}", plain(reason), plain(remedy))?;
            }
            columns(out, ["KIND", "INSTANCE", "NAME", "DETAIL"], &rows)?;
        }
        Ok(())
    }
}

impl Show for Exposure {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        match &self.recovered {
            Some(at) => writeln!(out, "The recovery of {at} left these entries exposed.")?,
            None => {
                writeln!(out, "The cluster has not recovered from a compromise. If it did:\n")?;
                self.write_revoked(out)?;
                writeln!(out, "\nThese entries would stay exposed.")?;
            }
        }
        self.write_entries(out, false)?;
        writeln!(
            out,
            "\nNot listed: change the HSM seal's password and each host's auto-unseal credential, \
             if you use them.\nSee \"After a compromise\" in docs/operations/root-key.md."
        )
    }
}
