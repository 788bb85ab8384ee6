//! The policy editor. Nodes check the draft, so the console has no parser of its own.

use twinkeep_client::v1::{self, PolicyTarget};
use twinkeep_core::access::{Class, Permission as P};

use super::policies::{back, document, holder, target, warnings};
use super::{caller_field, callers, effect};
use crate::overwrite::is_checked;
use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, revoked};
use crate::view::{
    Block, Card, Cell, Choice, Field, Form, Kind, Tone, pretty, sentence, shortened,
};

const KEY_TEMPLATES: [&str; 5] =
    ["encrypt-only", "decrypt-only", "sign-only", "verify-only", "rewrap-only"];
const SECRET_TEMPLATES: [&str; 3] = ["secret-reader", "secret-writer", "secret-admin"];

fn content_fields(target: &PolicyTarget, stored: Option<String>) -> [Field; 4] {
    let principals =
        Field::text("principals", t!("access-callers")).hint(t!("access-callers-hint")).required();
    let resources =
        Field::text("resources", t!("access-resources")).hint(t!("access-resources-hint"));
    let (templates, subjects) = match (target.key_id.is_empty(), target.secret_name.is_empty()) {
        (false, _) => (KEY_TEMPLATES.to_vec(), principals),
        (_, false) => (SECRET_TEMPLATES.to_vec(), principals),
        _ => ([&KEY_TEMPLATES[..], &["transit-admin"], &SECRET_TEMPLATES].concat(), resources),
    };
    [
        Field::radios(
            "source",
            t!("secrets-source"),
            &[("template", t!("access-use-template")), ("json", t!("access-write-json"))],
        )
        .value(if stored.is_some() { "json" } else { "template" }),
        Field::select("preset", t!("access-template"), templates.into_iter().map(Choice::same))
            .when("source", "template"),
        subjects.aliases(&["template"]).when("source", "template"),
        Field::new(Kind::Area, "document", t!("access-document"))
            .hint(t!("access-document-hint"))
            .values(stored)
            .tracked()
            .required()
            .when("source", "json"),
    ]
}

/// Removes indentation, which would count toward the size limit, and keeps the line numbers.
fn unindented(document: &str) -> String {
    document.lines().map(str::trim_start).collect::<Vec<_>>().join("\n")
}

/// Returns the policy in the form, or before a POST the one that the form opens with.
fn draft(r: &Request<'_>, target: PolicyTarget, stored: Option<&str>) -> v1::ValidatePolicyRequest {
    let mut draft = v1::ValidatePolicyRequest { target: Some(target), ..Default::default() };
    match (r.form.raw("source"), stored) {
        ("json", _) => draft.document = unindented(r.form.raw("document")),
        _ if r.is_post => {
            draft.template = r.form.text("preset");
            (draft.resources, draft.principals) =
                (r.form.list("resources"), r.form.list("principals"));
        }
        (_, Some(stored)) => draft.document = unindented(stored),
        (_, None) => KEY_TEMPLATES[0].clone_into(&mut draft.template),
    }
    // The form shows the stored document for editing. A template is added to it.
    draft.replace = stored.is_some() && draft.template.is_empty();
    draft
}

/// Checks a draft; `None` while the form lacks too much for that.
async fn validate(
    r: &Request<'_>,
    mut draft: v1::ValidatePolicyRequest,
) -> Result<Option<v1::ValidatePolicyResponse>> {
    r.require(P::ExplainAccess, On::Any)?;
    let target = draft.target.get_or_insert_default();
    let is_of_caller = target.key_id.is_empty() && target.secret_name.is_empty();
    if is_of_caller {
        // Neither affects the result, and both may be half typed.
        (target.caller, target.name) = (r.identity.caller.clone(), "draft".to_owned());
    }
    let has_template = !draft.template.is_empty() && (is_of_caller || !draft.principals.is_empty());
    if draft.document.is_empty() && !has_template {
        return Ok(None);
    }
    Ok(Some(r.client.validate_policy(draft).await?))
}

fn mistake(checked: &v1::ValidatePolicyResponse) -> Option<String> {
    match (checked.problem.as_str(), checked.problem_line) {
        ("", _) => None,
        (problem, 0) => Some(sentence(problem)),
        (problem, line) => {
            Some(t!("access-mistake", line = line.to_string(), problem = sentence(problem)))
        }
    }
}

fn preview(
    checked: &Result<Option<v1::ValidatePolicyResponse>>,
    document: &str,
    scope: &str,
) -> Card {
    let only = |block| Block::Preview(vec![block], 0, String::new());
    let block = match checked {
        Err(problem) => only(problem.into()),
        Ok(None) => only(Block::empty(t!("access-no-preview"), t!("access-no-preview-next"))),
        Ok(Some(checked)) => {
            let mut blocks =
                Vec::from_iter(mistake(checked).map(|text| Block::note(Tone::Bad, text)));
            let wrong = document.lines().zip(1..).find(|(_, line)| *line == checked.problem_line);
            blocks.extend(
                wrong.map(|(text, _)| Block::Code(t!("access-wrong-line"), shortened(text))),
            );
            blocks.extend(warnings(&checked.warnings));
            blocks.extend(effect::blocks(&checked.statements, scope));
            let json = checked.policy.as_ref().map(|policy| pretty(&policy.document));
            Block::Preview(blocks, checked.problem_line, json.unwrap_or_default())
        }
    };
    Card::new(t!("access-preview"), [block]).half()
}

/// Lists the actions that a policy on the target can allow.
fn action_list(target: &PolicyTarget) -> Card {
    let group = |label: &str, class, uses_key| {
        let all = P::ALL.iter().filter(|one| (one.class(), one.uses_key()) == (class, uses_key));
        vec![label.into(), Cell::Chips(all.map(|one| format!("kms:{}", one.action())).collect())]
    };
    let mut rows = Vec::new();
    if target.secret_name.is_empty() {
        rows.extend([
            group(t!("access-use-keys"), Class::Key, true),
            group(t!("access-manage-keys"), Class::Key, false),
        ]);
    }
    rows.extend(target.key_id.is_empty().then(|| group(t!("secrets"), Class::Secret, false)));
    let note = Block::note(Tone::Info, t!("access-actions-hint"));
    Card::new(
        t!("access-available-actions"),
        [Block::table(&[t!("type"), t!("actions")], rows), note],
    )
}

async fn save(r: &Request<'_>, draft: v1::ValidatePolicyRequest, next: &str) -> Result<Reply> {
    let request = v1::PutPolicyRequest {
        target: draft.target,
        document: draft.document,
        template: draft.template,
        resources: draft.resources,
        principals: draft.principals,
        replace: draft.replace,
        ..Default::default()
    };
    let saved = r.client.put_policy(request).await?;
    revoked(next, t!("access-policy-saved"), saved.effective_everywhere, &saved.pending_in)
}

pub(crate) async fn put(r: &Request<'_>) -> Result<Reply> {
    let (given, directory) = (target(&r.query), Directory::load(r).await?);
    let (back, (name, holder)) = (back(&given), holder(&given));
    let (chosen, stored) = match name {
        "" if r.is_post => (target(&r.form), None),
        "" => {
            (PolicyTarget { instance_id: directory.selected(r).instance_id, ..given.clone() }, None)
        }
        _ => (given.clone(), document(r, &given).await?),
    };
    let draft = draft(r, chosen.clone(), stored.as_deref());
    let checked = validate(r, draft.clone()).await;
    let scope =
        if name == given.caller { directory.scope(&chosen.instance_id) } else { holder.clone() };
    let preview = preview(&checked, &draft.document, &scope);
    if r.form.has("preview") {
        return Ok(preview.into());
    }
    let form = if name.is_empty() {
        let scope =
            directory.field(r.may(P::PutPolicy, On::Cluster).then_some(t!("access-whole-cluster")));
        Form::new(t!("access-attach-policy"), "", &back).with([
            caller_field().value(r.query.text("for")),
            Field::text("name", t!("access-policy-name")).required(),
            scope.value(&chosen.instance_id),
        ])
    } else {
        let summary =
            if given.name.is_empty() { holder } else { format!("{holder} · {}", given.name) };
        Form::new(t!("access-save-policy"), summary, &back).titled(t!("access-edit-policy"))
    };
    let action = async {
        if name.is_empty() && document(r, &chosen).await?.is_some() {
            return Err(Problem::field("name", t!("access-policy-exists")));
        }
        if stored.as_deref().unwrap_or_default() != r.form.raw("document_before") {
            return Err(Problem::field("document", t!("access-policy-conflict")));
        }
        if stored.is_some() && !draft.replace && is_checked(r.client).await? != Some(true) {
            return Err(Problem::field("preset", t!("access-template-would-replace")));
        }
        // If the draft could not be checked, PutPolicy reports the mistake.
        let checked = checked.ok().flatten().unwrap_or_default();
        if let Some(text) = mistake(&checked) {
            return Err(Problem::field("document", text));
        }
        let principals = checked.statements.into_iter().flat_map(|one| one.principals);
        let names = principals.chain([chosen.caller.clone()]).collect();
        callers::warning_of_unknown(r, names, save(r, draft, &back.href)).await
    };
    let mut reply = form.with(content_fields(&given, stored.clone())).run(r, action).await?;
    if let Reply::Page(page) = &mut reply {
        page.cards =
            page.cards.drain(..).map(Card::half).chain([preview, action_list(&given)]).collect();
    }
    Ok(reply)
}
