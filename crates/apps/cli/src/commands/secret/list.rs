//! `twinkeep secret list`.

use twinkeep_client::{Client, v1};

use super::view::Listed;
use crate::service::lookup;
use crate::ui::listing::Listing;
use crate::ui::parse::{not_empty, tag};

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// The instance, by id or name; needed if you have access to several.
    #[arg(long, value_parser = not_empty)]
    instance: Option<String>,
    /// Only secrets whose name starts with this.
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: String,
    /// Only secrets with this tag. Can be repeated.
    #[arg(long = "tag", value_name = "KEY[=VALUE]", value_parser = tag)]
    tags: Vec<v1::Tag>,
    /// Only secrets that use this key, by id or alias, for any version.
    #[arg(long, value_parser = not_empty)]
    key: Option<String>,
    #[command(flatten)]
    listing: Listing,
}

impl List {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<Listed> {
        let Self { instance, prefix, tags, key, listing } = self;
        let key_id = lookup::key_id(client, &key.unwrap_or_default()).await?;
        let request = v1::ListSecretsRequest {
            instance_id: instance.unwrap_or_default(),
            name_prefix: prefix,
            order: listing.order(),
            key_id,
            tags,
            page_size: 1000,
            ..Default::default()
        };
        Ok(Listed::of(all(client, request, listing).await?))
    }
}

async fn all(
    client: &Client,
    mut request: v1::ListSecretsRequest,
    listing: Listing,
) -> anyhow::Result<Vec<v1::Secret>> {
    let mut secrets = Vec::new();
    loop {
        let page = client.list_secrets(request.clone()).await?;
        secrets.extend(page.secrets);
        if listing.is_full(&mut secrets) || page.next_page_token.is_empty() {
            return Ok(secrets);
        }
        request.page_token = page.next_page_token;
    }
}
