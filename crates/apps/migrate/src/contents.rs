//! The keys and secrets that the instance has before a run, and which of them are copies.

use twinkeep_client::{Error, v1};

use super::target::COPIED;

/// Aliases, or names of secrets.
#[derive(Default)]
pub(super) struct Names {
    pub(super) copies: Vec<String>,
    /// Those that no migration has created.
    pub(super) others: Vec<String>,
}

impl Names {
    fn add(&mut self, description: &str, names: impl IntoIterator<Item = String>) {
        match description.starts_with(COPIED) {
            true => self.copies.extend(names),
            false => self.others.extend(names),
        }
    }
}

/// A list is `None` if the caller may not read it. A caller that moves only secrets needs no access
/// to keys.
pub(super) struct Contents {
    pub(super) keys: Option<Names>,
    pub(super) secrets: Option<Names>,
}

impl Contents {
    pub(super) async fn read(
        client: &twinkeep_client::Client,
        instance_id: &str,
    ) -> Result<Self, Error> {
        let keys = async {
            let (mut names, instance_id) = (Names::default(), instance_id.to_owned());
            let mut request = v1::ListKeysRequest { instance_id, ..Default::default() };
            loop {
                let page = client.list_keys(request.clone()).await?;
                page.keys.into_iter().for_each(|key| names.add(&key.description, key.aliases));
                if page.next_page_token.is_empty() {
                    return Ok(names);
                }
                request.page_token = page.next_page_token;
            }
        };
        let secrets = async {
            let (mut names, instance_id) = (Names::default(), instance_id.to_owned());
            let mut request = v1::ListSecretsRequest { instance_id, ..Default::default() };
            loop {
                let page = client.list_secrets(request.clone()).await?;
                page.secrets.into_iter().for_each(|one| names.add(&one.description, [one.name]));
                if page.next_page_token.is_empty() {
                    return Ok(names);
                }
                request.page_token = page.next_page_token;
            }
        };
        let keys = unless_denied(Box::pin(keys).await)?;
        Ok(Self { keys, secrets: unless_denied(Box::pin(secrets).await)? })
    }
}

fn unless_denied(listed: Result<Names, Error>) -> Result<Option<Names>, Error> {
    match listed {
        Err(error) if error.reason() == Some(v1::ErrorReason::PermissionDenied) => Ok(None),
        listed => listed.map(Some),
    }
}
