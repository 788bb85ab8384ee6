//! Step 3: code that encrypts with the new credential. The sources are in `templates/examples.txt`.
//!
//! Users run this code, and anybody can send them a link to this page. Every value in an example
//! therefore comes from the cluster or is parsed as a name, which cannot contain shell syntax.

use askama::Template;
use twinkeep_client::v1;
use twinkeep_core::access_key::AccessKeyId;
use twinkeep_core::name::CallerName;

use super::{EXAMPLES, QUERY, files, find_key, first_call, suits_examples};
use crate::pages::instances;
use crate::pages::networks::data_nodes;
use crate::problem::{Problem, Result};
use crate::request::{Reply, Request};
use crate::view::{Action, Block, Card, Page, Tone, url};

const TOKEN_CLIENTS: [&str; 5] = ["CLI", "curl", "Python", "Rust", "Vault"];
const ACCESS_KEY_CLIENTS: [&str; 2] = ["Alibaba Cloud", "AWS"];

/// Plain text, which `Block::Code` escapes.
#[derive(Template)]
#[template(path = "examples.txt")]
struct Example<'a> {
    client: &'a str,
    instance: &'a str,
    caller: &'a CallerName,
    access_key_id: &'a str,
    key: &'a v1::Key,
    /// The key's name in the mount `transit`; empty if it has none.
    vault_name: &'a str,
    nodes: &'a [v1::Endpoint],
    /// `ADDRESS:PORT` of a node's HTTPS listener; empty if HTTPS is off.
    https: &'a str,
}

impl Example<'_> {
    fn aws_region(&self) -> &str {
        self.key.aws_arn.split(':').nth(3).unwrap_or_default()
    }
}

pub(crate) async fn show(r: &Request<'_>) -> Result<Reply> {
    let caller: CallerName = r.query.raw("caller").parse().map_err(|_| Problem::no_page())?;
    let (clients, access_key_id) = match r.query.raw("credential") {
        id if id.starts_with("tok-") => (&TOKEN_CLIENTS[..], ""),
        id if id.parse::<AccessKeyId>().is_ok() => (&ACCESS_KEY_CLIENTS[..], id),
        _ => return Err(Problem::no_page()),
    };
    let client =
        *clients.iter().find(|name| **name == r.query.raw("client")).unwrap_or(&clients[0]);
    let described = instances::describe(r).await?;
    let instance = described.instance.clone().unwrap_or_default();
    let key = find_key(r, &instance.instance_id, r.query.raw("key"), suits_examples).await?;
    let nodes = data_nodes(r).await?;
    let mut names = key.aliases.iter().filter_map(|alias| alias.strip_prefix("alias/"));
    let example = Example {
        client,
        instance: &instance.name,
        caller: &caller,
        access_key_id,
        key: &key,
        vault_name: names.find(|name| !name.contains('/')).unwrap_or_default(),
        nodes: &nodes,
        https: &https_address(&described, &nodes).unwrap_or_default(),
    };
    let mut blocks = example.blocks(&described);
    if !instance.associated_vpcs.is_empty() {
        blocks.push(Block::Remedy(
            Tone::Info,
            t!("connect-vpcs", vpcs = instance.associated_vpcs.join(", ")),
            Action::link(t!("networks"), "networks"),
        ));
    }
    let (call, is_waiting) = first_call::card(r, &described, &key, &caller).await;

    let kept: Vec<_> = QUERY.into_iter().filter(|name| *name != "client").collect();
    let tab = |name: &&str| {
        (Action::link(*name, r.link(EXAMPLES, &kept, &[("client", name)])), *name == client)
    };
    let back = url("instances/view", &[("instance", &instance.instance_id)]);
    let page = Page {
        parent: Some(Action::link(&instance.name, back)),
        actions: vec![files::ca_download(&instance.instance_id)],
        tabs: clients.iter().map(tab).collect(),
        cards: vec![Card::new("", blocks), call],
        is_live: is_waiting,
        ..Page::new(t!("connect-examples"), t!("connect-examples-summary"))
    };
    Ok(page.into())
}

/// Uses a node's address, because the instance's DNS name resolves only once forwarding is set up.
pub(crate) fn https_address(
    described: &v1::DescribeInstanceResponse,
    nodes: &[v1::Endpoint],
) -> Option<String> {
    let port =
        ::url::Url::parse(described.https_endpoint.as_ref()?).ok()?.port_or_known_default()?;
    let node = nodes.iter().min_by_key(|node| !node.reachable)?;
    Some(format!("{}:{port}", node.address.rsplit_once(':')?.0))
}

impl Example<'_> {
    fn blocks(&self, described: &v1::DescribeInstanceResponse) -> Vec<Block> {
        let uses_https = !matches!(self.client, "CLI" | "Python" | "Rust");
        if uses_https && self.https.is_empty() {
            return vec![Block::note(Tone::Warn, t!("connect-no-https"))];
        }
        if self.client == "Vault" && self.vault_name.is_empty() {
            return vec![Block::note(Tone::Warn, t!("connect-no-alias"))];
        }
        let file = match self.client {
            "CLI" | "curl" | "Vault" => "encrypt.sh",
            "Rust" => "src/main.rs",
            _ => "encrypt.py",
        };
        let mut blocks = vec![Block::Code(file, self.to_string())];
        if uses_https {
            blocks.push(Block::note(
                Tone::Info,
                t!("connect-one-node", url = described.https_endpoint()),
            ));
        }
        blocks
    }
}
