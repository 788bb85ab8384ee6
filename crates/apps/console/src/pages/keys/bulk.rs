//! Tagging, enabling and disabling the keys that are selected in the list. Each key is a call of
//! its own.

use futures::future::join_all;
use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;

use super::{FILTERS, name};
use crate::pages::PAGE_SIZE;
use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, revoked};
use crate::view::{Action, Block, Choice, Field, Form, Kind, Tone, sentence};

/// Returns a link that keeps the list's search and page.
fn link(r: &Request<'_>, path: &str) -> String {
    r.link(path, &[&FILTERS[..], &["instance", "order", "page", "back", "trail"]].concat(), &[])
}

pub(super) fn actions(r: &Request<'_>, on: On<'_>) -> Vec<Action> {
    // Without an instance, the list has the keys that the user's roles name.
    let on = if matches!(on, On::Instance("")) { On::Any } else { on };
    vec![
        r.action(t!("keys-add-tags"), link(r, "keys/tag-selected"), P::TagKey, on),
        r.action(t!("keys-enable-keys"), link(r, "keys/enable-selected"), P::EnableKey, on),
        r.action(t!("keys-disable-keys"), link(r, "keys/disable-selected"), P::DisableKey, on)
            .danger(),
    ]
}

/// The id and label of each selected key.
struct Selection(Vec<(String, String)>);

impl Selection {
    async fn load(r: &Request<'_>, include_secrets: bool) -> Result<Self> {
        let ids = r.query.list("selected");
        if ids.len() > PAGE_SIZE as usize {
            return Err(Problem::field("", t!("keys-bulk-limit", count = PAGE_SIZE)));
        }
        let directory = &Directory::load(r).await?;
        let labelled = |id: String| async move {
            let request = v1::DescribeKeyRequest {
                key_id: id.clone(),
                include_secrets,
                ..Default::default()
            };
            // A policy may allow the change without DescribeKey.
            let described = r.client.describe_key(request).await.unwrap_or_default();
            let name = match &described.key {
                // Instances can have the same alias.
                Some(key) => format!("{}/{}", directory.name(&key.instance_id), name(key)),
                None => id.clone(),
            };
            let label = match described.secrets.map(|secrets| secrets.count) {
                None if include_secrets => t!("keys-bulk-unchecked", name = name),
                None | Some(0) => name,
                Some(count) => t!("keys-bulk-used", name = name, count = count),
            };
            (id, label)
        };
        Ok(Self(join_all(ids.into_iter().map(labelled)).await))
    }

    fn form(&self, r: &Request<'_>, title: &str, summary: &str) -> Form {
        let keys = Field::new(Kind::Checks, "keys", t!("keys"))
            .choices(self.0.iter().map(|(id, label)| Choice::new(id, label)))
            .values(self.0.iter().map(|(id, _)| id.clone()))
            .hint(if self.0.is_empty() { t!("keys-bulk-empty") } else { "" });
        Form::new(title, summary, &Action::link(t!("keys"), link(r, "keys")))
            .with([keys.required()])
    }

    /// Changes the keys that are still checked. `change` tells whether it is effective everywhere,
    /// and where it is pending.
    async fn apply<F>(&self, r: &Request<'_>, change: impl Fn(String) -> F) -> Result<Reply>
    where
        F: Future<Output = Result<(bool, Vec<v1::PendingZone>)>>,
    {
        let (checked, mut keys) = (r.form.all("keys"), self.0.clone());
        keys.retain(|(id, _)| checked.contains(id));
        let calls: Vec<_> = keys.iter().map(|(id, _)| change(id.clone())).collect();
        let results = join_all(calls).await;
        let (mut is_everywhere, mut pending, mut failed) = (true, Vec::new(), Vec::new());
        for ((_, label), result) in keys.iter().zip(results) {
            match result {
                Ok((is_effective, zones)) => {
                    is_everywhere &= is_effective;
                    pending.extend(zones);
                }
                Err(problem) => failed.push(format!("`{label}`: {}", sentence(&problem.message))),
            }
        }
        pending.sort_by_key(|one| (one.zone.clone(), u64::MAX - one.until_unix_ms));
        pending.dedup_by_key(|one| one.zone.clone());
        let summary = t!("keys-bulk-done", count = keys.len() - failed.len(), total = keys.len());
        let mut reply = revoked(
            &link(r, "keys"),
            &format!("{summary} {}", failed.join(" ")),
            is_everywhere,
            &pending,
        )?;
        if !failed.is_empty()
            && let Reply::Done(_, notice) = &mut reply
            && let Block::Note(tone, ..) = &mut **notice
        {
            *tone = Tone::Bad;
        }
        Ok(reply)
    }
}

pub(crate) async fn tag(r: &Request<'_>) -> Result<Reply> {
    let selection = Selection::load(r, false).await?;
    let change = |key_id| async move {
        let request = v1::TagKeyRequest { key_id, tags: r.form.tags("tags"), ..Default::default() };
        let pending = r.client.tag_key(request).await?.pending_in;
        Ok((pending.is_empty(), pending))
    };
    let action = async {
        super::edit::check_tags(&r.form.tags("tags"))?;
        selection.apply(r, change).await
    };
    let form = selection.form(r, t!("keys-add-tags"), t!("keys-bulk-tag-summary"));
    form.with([Field::tags(&[]).required()]).run(r, action).await
}

pub(crate) async fn enable(r: &Request<'_>) -> Result<Reply> {
    let selection = Selection::load(r, false).await?;
    let change = |key_id| async move {
        r.client.enable_key(v1::EnableKeyRequest { key_id, ..Default::default() }).await?;
        Ok((true, Vec::new()))
    };
    let form = selection.form(r, t!("keys-enable-keys"), t!("keys-bulk-enable-summary"));
    form.run(r, selection.apply(r, change)).await
}

pub(crate) async fn disable(r: &Request<'_>) -> Result<Reply> {
    let selection = Selection::load(r, true).await?;
    let change = |key_id| async move {
        let out =
            r.client.disable_key(v1::DisableKeyRequest { key_id, ..Default::default() }).await?;
        Ok((out.effective_everywhere, out.pending_in))
    };
    let form = selection.form(r, t!("keys-disable-keys"), t!("keys-bulk-disable-summary"));
    form.confirm("disable").run(r, selection.apply(r, change)).await
}
