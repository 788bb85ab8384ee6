//! Connects the operators' procedures to the terminal and to the global options.

use std::io;
use std::path::{Path, PathBuf};

use twinkeep_client::Client;
use twinkeep_ops::context::Called;
use twinkeep_ops::user::{Secret, User};

use super::status::{Node, Status};
use crate::commands::context::edit::Edit;
use crate::context::Context;
use crate::context::file::Config;
use crate::service::deadline::slow_client;
use crate::ui::output::{Show, show};
use crate::ui::prompt;

pub(crate) struct Terminal;

impl User for Terminal {
    fn tell(&self, text: &str) {
        eprintln!("{text}");
    }

    fn is_interactive(&self) -> bool {
        prompt::is_interactive()
    }

    fn ask(&self, question: &str) -> anyhow::Result<Option<String>> {
        eprint!("{question}: ");
        let mut reply = String::new();
        Ok((io::stdin().read_line(&mut reply)? > 0).then_some(reply))
    }

    fn secret(&self, file: Option<PathBuf>, what: &str) -> anyhow::Result<Secret> {
        prompt::read_line(file, what)
    }

    fn access_key_secret(&self, file: Option<PathBuf>, id: &str) -> anyhow::Result<Secret> {
        prompt::read_access_key_secret(file, id)
    }
}

impl twinkeep_ops::context::Context for Context {
    fn show(&self, result: &impl Show) -> anyhow::Result<()> {
        show(self.format(), result)
    }

    fn config(&self) -> anyhow::Result<Config> {
        self.effective()
    }

    fn client(&self, node_keys: Option<Vec<[u8; 32]>>) -> anyhow::Result<Client> {
        Ok(self.connect_with(node_keys)?.0)
    }

    fn is_pinned(&self) -> bool {
        self.pinned().is_some()
    }

    fn slow(&self, client: &Client) -> Client {
        slow_client(self, client)
    }

    fn with_approval_wait(&self, client: Client) -> Client {
        self.with_approval_wait(client)
    }

    fn problem<'a>(&self, client: &'a Client) -> Called<'a, Option<String>> {
        Box::pin(super::problem(client))
    }

    fn data_nodes<'a>(&self, client: &'a Client) -> Called<'a, Vec<(u64, Option<String>)>> {
        let pinned = self.is_pinned();
        Box::pin(async move {
            let status = Status::of(client, pinned).await?;
            let nodes = status.zones.iter().flat_map(|zone| &zone.nodes);
            let address =
                |node: &Node| (node.node_id, node.own.as_ref().map(|own| own.address.clone()));
            Ok(nodes.filter(|node| !node.is_witness()).map(address).collect())
        })
    }

    fn selecting_options(&self) -> String {
        self.options().replacen(&self.config_option(), "", 1)
    }

    fn file_path(&self) -> anyhow::Result<PathBuf> {
        self.file_path()
    }

    fn client_for(&self, name: &str) -> anyhow::Result<Client> {
        self.client_for(name)
    }

    fn save(
        &self,
        file: &Path,
        name: &str,
        config: &Config,
        is_current: bool,
    ) -> anyhow::Result<()> {
        let mut edit = Edit::open(file)?;
        if is_current {
            edit.make_current(name);
        }
        edit.set(name, config)?;
        edit.save()
    }
}
