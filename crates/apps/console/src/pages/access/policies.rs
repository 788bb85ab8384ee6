//! The policies of callers, keys and secrets.

use twinkeep_client::v1::{self, PolicyTarget};
use twinkeep_core::access::Permission as P;

use super::{caller, page};
use crate::input::Input;
use crate::pages::PAGE_SIZE;
use crate::pages::directory::Directory;
use crate::problem::Result;
use crate::request::{On, Reply, Request, revoked};
use crate::view::{Action, Block, Card, Cell, Field, Form, Tone, pretty, row, sentence, url};

pub(super) fn target(input: &Input) -> PolicyTarget {
    let [caller, name, key_id, secret_name, instance_id] =
        ["caller", "name", "key", "secret", "instance"].map(|field| input.text(field));
    PolicyTarget { caller, name, key_id, secret_name, instance_id }
}

pub(super) fn href(page: &str, target: &PolicyTarget) -> String {
    let PolicyTarget { caller, name, key_id, secret_name, instance_id } = target;
    if !key_id.is_empty() {
        url(&format!("keys/{page}"), &[("key", key_id)])
    } else if !secret_name.is_empty() {
        url(&format!("secrets/{page}"), &[("instance", instance_id), ("secret", secret_name)])
    } else {
        url(
            &format!("access/{page}"),
            &[("instance", instance_id), ("caller", caller), ("name", name)],
        )
    }
}

/// Returns the name of what a policy is attached to, and that name with its kind.
pub(super) fn holder(target: &PolicyTarget) -> (&str, String) {
    match (target.key_id.as_str(), target.secret_name.as_str()) {
        ("", "") => (&target.caller, t!("access-holder-caller", name = target.caller)),
        ("", name) => (name, t!("access-holder-secret", name = name)),
        (name, _) => (name, t!("access-holder-key", name = name)),
    }
}

/// Links to what a policy is attached to.
pub(super) fn back(target: &PolicyTarget) -> Action {
    match holder(target).0 {
        "" => Action::link(t!("access-policies"), "access/policies"),
        name if name == target.caller => Action::link(name, caller::href(name)),
        name => Action::link(name, href("view", target)),
    }
}

pub(super) async fn document(r: &Request<'_>, target: &PolicyTarget) -> Result<Option<String>> {
    Ok(stored(r, target).await?.map(|(text, _)| text))
}

/// Shows which parts of an AWS key policy give nothing or have another meaning.
pub(super) fn warnings(texts: &[String]) -> Vec<Block> {
    texts.iter().map(|text| Block::note(Tone::Warn, sentence(text))).collect()
}

/// Returns a policy's document and its warnings.
async fn stored(r: &Request<'_>, target: &PolicyTarget) -> Result<Option<(String, Vec<String>)>> {
    let found = r
        .client
        .list_policies(v1::ListPoliciesRequest {
            filter: Some(target.clone()),
            ..Default::default()
        })
        .await?;
    // Without an instance, the filter matches a caller's policies in every scope.
    let is_meant = |found: &PolicyTarget| target.caller.is_empty() || found == target;
    Ok(found
        .policies
        .into_iter()
        .find(|one| one.target.as_ref().is_some_and(is_meant))
        .map(|one| (pretty(&one.document), found.warnings)))
}

fn actions(r: &Request<'_>, target: &PolicyTarget, on: On<'_>) -> Vec<Action> {
    vec![
        r.action(t!("access-edit-policy"), href("policy", target), P::PutPolicy, on),
        r.action(t!("access-delete-policy"), href("delete-policy", target), P::DeletePolicy, on)
            .danger(),
    ]
}

/// Shows the policy of a key or secret.
pub(crate) async fn card(r: &Request<'_>, target: PolicyTarget, on: On<'_>) -> Card {
    let found = async {
        r.require(P::ListPolicies, on)?;
        stored(r, &target).await
    };
    match found.await {
        Ok(Some((text, notes))) => {
            let mut blocks = warnings(&notes);
            blocks.push(Block::Code(t!("access-document"), text));
            Card::new(t!("access-policy"), blocks).with(actions(r, &target, on))
        }
        Ok(None) => Card::new(
            t!("access-policy"),
            [Block::empty(t!("access-no-policy"), t!("access-no-policy-next"))],
        )
        .with([r.action(
            t!("access-add-policy"),
            href("policy", &target),
            P::PutPolicy,
            on,
        )]),
        Err(problem) => Card::loaded(t!("access-policy"), Err(problem)),
    }
}

/// Returns the instance whose policies are listed; empty for all.
pub(super) fn listed_scope(r: &Request<'_>, directory: &Directory) -> String {
    if r.may(P::ListPolicies, On::Cluster) {
        r.query.text("instance")
    } else {
        directory.selected(r).instance_id
    }
}

pub(super) async fn find(
    r: &Request<'_>,
    directory: &Directory,
    instance_id: String,
) -> Result<Vec<Block>> {
    r.require(P::ListPolicies, On::Any)?;
    let filter =
        Some(PolicyTarget { caller: r.query.text("caller"), instance_id, ..Default::default() });
    let found = r
        .client
        .list_policies(v1::ListPoliciesRequest {
            filter,
            page_size: PAGE_SIZE,
            page_token: r.query.text("page"),
            ..Default::default()
        })
        .await?;
    let line = |policy: v1::Policy| {
        let target = policy.target.unwrap_or_default();
        let title = if target.name.is_empty() {
            t!("access-document").to_owned()
        } else {
            target.name.clone()
        };
        row![
            Cell::name(&holder(&target).1, "", &back(&target).href),
            Cell::Details(title, pretty(&policy.document)),
            directory.scope(&target.instance_id),
            Cell::Actions(actions(r, &target, On::Any))
        ]
    };
    let table = Block::table(
        &[t!("access-attached-to"), t!("access-policy"), t!("access-scope"), t!("actions")],
        found.policies.into_iter().map(line),
    );
    Ok(vec![
        table.or_empty(t!("access-no-policies"), t!("access-no-policies-next")),
        r.pager("access/policies", &["caller", "instance"], &found.next_page_token),
    ])
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    let (directory, sees_all) = (Directory::load(r).await?, r.may(P::ListPolicies, On::Cluster));
    let instance = listed_scope(r, &directory);
    let filter = Form::filter(
        r,
        [
            directory.field(sees_all.then_some(t!("access-all"))).value(&instance),
            Field::text("caller", t!("caller")),
        ],
    );
    let card = filter.above(r, find(r, &directory, instance).await);
    Ok(page(
        r,
        "access/policies",
        Some(r.action(t!("access-attach-policy"), "access/policy", P::PutPolicy, On::Any)),
        vec![card],
    ))
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let target = target(&r.query);
    let (back, (name, holder)) = (back(&target), holder(&target));
    let warning = t!("access-delete-policy-summary", holder = holder);
    let form = Form::new(t!("access-delete-policy"), warning, &back)
        .confirm(if target.name.is_empty() { name } else { &target.name });
    let action = async {
        let deleted = r
            .client
            .delete_policy(v1::DeletePolicyRequest { target: Some(target), ..Default::default() })
            .await?;
        revoked(
            &back.href,
            t!("access-policy-deleted"),
            deleted.effective_everywhere,
            &deleted.pending_in,
        )
    };
    form.run(r, action).await
}
