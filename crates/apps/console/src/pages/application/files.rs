//! Step 2: the credential and the CA certificate, as the files that the examples read.

use twinkeep_client::v1;

use super::EXAMPLES;
use crate::input::Input;
use crate::problem::{Problem, Result};
use crate::request::{Reply, Request};
use crate::view::{Action, Block, Card, Field, Kind, Page, Tone, url};

const TOKEN_DAYS_MAX: u32 = 397;

pub(super) fn fields() -> [Field; 2] {
    let kinds = [("token", t!("connect-token")), ("access-key", t!("connect-access-key"))];
    [
        Field::radios("credential", t!("connect-credential"), &kinds),
        Field::new(Kind::Number, "days", t!("connect-days"))
            .value(90)
            .required()
            .when("credential", "token"),
    ]
}

/// The credential to create.
pub(super) enum Wanted {
    Token { lifetime_s: u64 },
    AccessKey,
}

impl Wanted {
    pub(super) fn read(form: &Input) -> Result<Self> {
        if form.raw("credential") == "access-key" {
            return Ok(Self::AccessKey);
        }
        match form.count("days")? {
            days @ 1..=TOKEN_DAYS_MAX => Ok(Self::Token { lifetime_s: u64::from(days) * 86_400 }),
            _ => Err(Problem::field("days", t!("connect-days-range", max = TOKEN_DAYS_MAX))),
        }
    }

    /// Creates the credential, and returns the only page that shows it.
    pub(super) async fn create(
        self,
        r: &Request<'_>,
        caller: &str,
        key: &v1::Key,
    ) -> Result<Reply> {
        let (file, id, created_ms) = match self {
            Self::Token { lifetime_s } => {
                let request = v1::CreateTokenRequest {
                    caller: caller.to_owned(),
                    lifetime_s,
                    ..Default::default()
                };
                let created = r.client.create_token(request).await?;
                let record = created.credential.unwrap_or_default();
                (
                    Block::File(format!("{caller}.token"), created.token),
                    record.id,
                    record.created_unix_ms,
                )
            }
            Self::AccessKey => {
                let request =
                    v1::CreateAccessKeyRequest { caller: caller.to_owned(), ..Default::default() };
                let created = r.client.create_access_key(request).await?;
                let record = created.access_key.unwrap_or_default();
                let file = Block::File(format!("{caller}.secret"), created.secret_access_key);
                (file, record.access_key_id, record.created_unix_ms)
            }
        };
        let query = [
            ("instance", key.instance_id.as_str()),
            ("key", &key.key_id),
            ("caller", caller),
            ("credential", &id),
            ("since", &created_ms.to_string()),
        ];
        let next = Action::link(t!("connect-continue"), url(EXAMPLES, &query)).primary();
        let blocks = [
            Block::note(Tone::Warn, t!("connect-shown-once")),
            file,
            Block::Actions(vec![ca_download(&key.instance_id), next]),
        ];
        let cards = vec![Card::new("", blocks).narrow()];
        Ok(Page { cards, ..Page::new(t!("connect-files"), t!("connect-files-summary")) }.into())
    }
}

pub(super) fn ca_download(instance_id: &str) -> Action {
    Action::link(t!("connect-ca"), url("instances/ca", &[("instance", instance_id)]))
}
