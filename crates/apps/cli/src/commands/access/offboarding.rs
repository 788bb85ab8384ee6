//! `twinkeep access offboard`, `reinstate` and `list-offboarded`.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};
use twinkeep_files::text::plain;

use super::outcome::outcome;
use crate::service::caller_names::{self, label, show};
use crate::ui::effect::PendingNodes;
use crate::ui::output::{self, Format, Show, columns, time};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Block every credential of a person at once, and list those that they issued to others.
    Offboard {
        #[command(flatten)]
        who: Who,
        /// Also revoke the credentials that they issued to others. This cannot be undone.
        #[arg(long)]
        revoke_issued: bool,
        /// Accept a caller that Twinkeep does not know, and proceed although some of the person's
        /// subjects or callers cannot be determined.
        #[arg(long)]
        unknown: bool,
    },
    /// End an offboarding. Revoked credentials and earlier login tokens stay invalid.
    Reinstate(Who),
    /// List who is offboarded.
    ListOffboarded,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Who {
    /// The caller's name. `twinkeep access people --search` finds it by display name.
    #[arg(required_unless_present = "subject", conflicts_with_all = ["issuer", "subject"])]
    caller: Option<String>,
    /// Instead of a caller: the JWT issuer of someone who signs in only through login roles.
    #[arg(long, requires = "subject")]
    issuer: Option<String>,
    /// Their `sub` claim, which audit records show as `jwt-subject`.
    #[arg(long, requires = "issuer")]
    subject: Option<String>,
}

impl Who {
    fn leaver(self) -> v1::Leaver {
        let [caller, issuer, subject] =
            [self.caller, self.issuer, self.subject].map(Option::unwrap_or_default);
        v1::Leaver { caller, issuer, subject }
    }
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        match self {
            Self::Offboard { who, revoke_issued, unknown } => {
                let who = Some(who.leaver());
                let request =
                    v1::OffboardCallerRequest { who, revoke_issued, unknown, min_state_index: 0 };
                let response = client.offboard_caller(request).await?;
                let offboarded = Offboarded {
                    offboarding: Record::of(response.offboarding.unwrap_or_default()),
                    revoked_own: response.revoked_own,
                    issued: response.issued.into_iter().map(Issued::of).collect(),
                    issued_total: response.issued_total,
                    revoked_issued: response.revoked_issued,
                };
                let outcome = outcome!(response, offboarded);
                caller_names::load(client, outcome).await;
                output::show(format, outcome)
            }
            Self::Reinstate(who) => {
                let who = who.leaver();
                let request =
                    v1::ReinstateCallerRequest { who: Some(who.clone()), min_state_index: 0 };
                let pending = client.reinstate_caller(request).await?.pending_node_ids;
                let reinstated = Name::of(who);
                show(client, format, Reinstated { reinstated, pending: PendingNodes::of(pending) })
                    .await
            }
            Self::ListOffboarded => {
                let request = v1::ListOffboardingsRequest { page_size: 1000, ..Default::default() };
                let all = client.all_offboardings(request).await?;
                let offboardings = all.into_iter().map(Record::of).collect();
                show(client, format, Listed { offboardings }).await
            }
        }
    }
}

#[derive(Serialize)]
struct Name {
    caller: String,
    issuer: String,
    subject: String,
}

impl Name {
    fn of(v1::Leaver { caller, issuer, subject }: v1::Leaver) -> Self {
        Self { caller, issuer, subject }
    }

    fn text(&self) -> String {
        match self.caller.as_str() {
            "" => format!("subject {} of {}", plain(&self.subject), self.issuer),
            caller => label(caller),
        }
    }
}

#[derive(Serialize)]
struct Record {
    #[serde(flatten)]
    who: Name,
    offboarded_by: String,
    offboarded: String,
}

impl Record {
    fn of(record: v1::Offboarding) -> Self {
        Self {
            who: Name::of(record.who.unwrap_or_default()),
            offboarded_by: record.offboarded_by,
            offboarded: time(record.offboarded_unix_ms),
        }
    }
}

#[derive(Serialize)]
struct Issued {
    kind: String,
    id: String,
    caller: String,
    login_role: String,
    expires: Option<String>,
    revoked: bool,
}

impl Issued {
    fn of(credential: v1::IssuedCredential) -> Self {
        let v1::IssuedCredential { kind, id, caller, login_role, expires_unix_ms, revoked } =
            credential;
        let expires = (expires_unix_ms != 0).then(|| time(expires_unix_ms));
        Self { kind, id, caller, login_role, expires, revoked }
    }
}

#[derive(Serialize)]
struct Offboarded {
    offboarding: Record,
    revoked_own: u64,
    issued: Vec<Issued>,
    issued_total: u64,
    revoked_issued: u64,
}

impl Show for Offboarded {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "offboarded   {}", self.offboarding.who.text())?;
        if self.offboarding.who.caller.is_empty() && self.revoked_own + self.issued_total == 0 {
            let hint = "see `twinkeep audit search --person`";
            return writeln!(out, "issued       unknown for a subject; {hint}");
        }
        writeln!(out, "revoked      {} of their own stored credentials", self.revoked_own)?;
        let state = match (self.issued_total, self.revoked_issued) {
            (0, _) => return writeln!(out, "issued       no valid credential to others"),
            (_, 0) => "still valid; to revoke them, repeat this command with --revoke-issued",
            _ => "now revoked",
        };
        writeln!(out, "issued       {} credentials to others, {state}\n", self.issued_total)?;
        let row = |one: &Issued| {
            let expires = one.expires.as_deref().unwrap_or("never");
            [&one.kind, &one.id, &one.caller, expires, &one.login_role].map(str::to_owned)
        };
        let rows: Vec<_> = self.issued.iter().map(row).collect();
        columns(out, ["KIND", "ID", "CALLER", "EXPIRES", "LOGIN ROLE"], &rows)?;
        match self.issued_total - rows.len() as u64 {
            0 => writeln!(out),
            more => writeln!(out, "and {more} more\n"),
        }
    }
}

#[derive(Serialize)]
struct Reinstated {
    reinstated: Name,
    #[serde(flatten)]
    pending: PendingNodes,
}

impl Show for Reinstated {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "reinstated   {}", self.reinstated.text())?;
        self.pending.table(out)
    }
}

#[derive(Serialize)]
struct Listed {
    offboardings: Vec<Record>,
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row =
            |one: &Record| [one.who.text(), one.offboarded.clone(), label(&one.offboarded_by)];
        columns(
            out,
            ["CALLER", "OFFBOARDED", "BY"],
            &Vec::from_iter(self.offboardings.iter().map(row)),
        )
    }
}
