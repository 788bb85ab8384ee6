//! Role bindings.

use twinkeep_client::v1::{self, ErrorReason, Role};
use twinkeep_core::access::Permission as P;

use super::{caller_field, callers};
use crate::input::Input;
use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, done, revoked};
use crate::view::{Action, Block, Cell, Choice, Field, Form, Kind, row, url};

pub(super) fn name(role: Role) -> &'static str {
    role.as_str_name().trim_start_matches("ROLE_")
}

pub(super) fn scope(directory: &Directory, grant: &v1::Grant) -> String {
    if grant.key_id.is_empty() {
        directory.scope(&grant.instance_id)
    } else {
        t!("access-holder-key", name = grant.key_id)
    }
}

pub(super) async fn bindings(r: &Request<'_>, directory: &Directory) -> Result<Vec<Block>> {
    r.require(P::ListRoleBindings, On::Cluster)?;
    let caller = r.query.text("caller");
    let (binding, caller) = (callers::binding(r, &caller).await?, caller.as_str());
    let line = |grant: &v1::Grant| {
        let href = url(
            "access/revoke",
            &[
                ("caller", caller),
                ("role", &grant.role.to_string()),
                ("instance", &grant.instance_id),
                ("key_id", &grant.key_id),
            ],
        );
        row![
            name(grant.role()),
            scope(directory, grant),
            Cell::Actions(vec![
                r.action(t!("access-revoke"), href, P::RevokeRoles, On::Any).danger()
            ])
        ]
    };
    let headings = [t!("access-role"), t!("access-scope"), t!("actions")];
    let table = Block::table(&headings, binding.unwrap_or_default().grants.iter().map(line));
    Ok(vec![table.or_empty(t!("access-no-roles"), t!("access-no-roles-next"))])
}

fn fields(r: &Request<'_>, directory: &Directory) -> [Field; 5] {
    let roles = [
        (Role::KeyUser, t!("access-role-key-user")),
        (Role::KeyAdmin, t!("access-role-key-admin")),
        (Role::Auditor, t!("access-role-auditor")),
        (Role::Unsealer, t!("access-role-unsealer")),
        (Role::Operator, t!("access-role-operator")),
        (Role::Admin, t!("access-role-admin")),
    ];
    let roles = roles.map(|(role, label)| Choice::new(role as i32, label));
    [
        caller_field().value(r.query.text("for")),
        Field::new(Kind::Radios, "role", t!("access-role"))
            .choices(roles)
            .value(Role::KeyUser as i32),
        Field::radios(
            "scope",
            t!("access-scope"),
            &[
                ("instance", t!("access-one-instance")),
                ("key", t!("access-one-key")),
                ("cluster", t!("access-whole-cluster")),
            ],
        ),
        directory
            .field(None)
            .value(directory.selected(r).instance_id)
            .required()
            .when("scope", "instance"),
        Field::text("key_id", t!("keys-key-id"))
            .required()
            .when("scope", "key")
            .reasons(&[ErrorReason::NotFound]),
    ]
}

fn chosen(form: &Input) -> Result<v1::Grant> {
    let grant = v1::Grant { role: form.variant("role")?, ..Default::default() };
    match form.raw("scope") {
        "instance" => Ok(v1::Grant { instance_id: form.text("instance"), ..grant }),
        "key" => Ok(v1::Grant { key_id: form.text("key_id"), ..grant }),
        "cluster" => Ok(grant),
        _ => Err(Problem::field("scope", t!("access-choose-scope"))),
    }
}

pub(crate) async fn grant(r: &Request<'_>) -> Result<Reply> {
    let fields = fields(r, &Directory::load(r).await?);
    let form = Form::new(
        t!("access-grant-role"),
        t!("access-grant-summary"),
        &Action::link(t!("access-callers"), "access"),
    );
    let action = async {
        r.client
            .grant_roles(v1::GrantRolesRequest {
                caller: r.form.text("caller"),
                grants: vec![chosen(&r.form)?],
                ..Default::default()
            })
            .await?;
        done("access", t!("access-role-granted"))
    };
    let action = callers::warning_of_unknown(r, [r.form.text("caller")].into(), action);
    form.with(fields).run(r, action).await
}

pub(crate) async fn default_instances(r: &Request<'_>) -> Result<Reply> {
    let form = Form::new(
        t!("access-set-default-instances"),
        t!("access-defaults-summary"),
        &Action::link(t!("access-callers"), "access"),
    );
    let instances = Field::text("instance_ids", t!("instances"))
        .hint(t!("access-defaults-hint"))
        .reasons(&[ErrorReason::NotFound]);
    let action = async {
        let request = v1::SetDefaultInstancesRequest {
            caller: r.form.text("caller"),
            instance_ids: r.form.list("instance_ids"),
            ..Default::default()
        };
        let set = r.client.set_default_instances(request).await?;
        revoked(
            "access",
            t!("access-default-instances-set"),
            set.effective_everywhere,
            &set.pending_in,
        )
    };
    form.with([caller_field(), instances]).run(r, action).await
}

pub(crate) async fn revoke(r: &Request<'_>) -> Result<Reply> {
    let (directory, back) =
        (Directory::load(r).await?, Action::link(t!("access-callers"), "access"));
    let [caller, instance_id, key_id] =
        ["caller", "instance", "key_id"].map(|field| r.query.text(field));
    let (form, caller, grant) = if caller.is_empty() {
        (
            Form::new(t!("access-revoke-role"), "", &back).with(fields(r, &directory)),
            r.form.text("caller"),
            chosen(&r.form),
        )
    } else {
        let grant = v1::Grant { role: r.query.variant("role")?, instance_id, key_id };
        let warning = t!(
            "access-revoke-role-summary",
            scope = scope(&directory, &grant),
            caller = caller,
            role = name(grant.role())
        );
        (Form::new(t!("access-revoke-role"), warning, &back).confirm(&caller), caller, Ok(grant))
    };
    let action = async {
        let request = v1::RevokeRolesRequest {
            caller: caller.clone(),
            grants: vec![grant?],
            ..Default::default()
        };
        let ended = r.client.revoke_roles(request).await?;
        // Revoking a role that was never granted succeeds too, so say what is left.
        let left = ended.binding.unwrap_or_default().grants;
        let left: Vec<_> = left
            .iter()
            .map(|one| format!("{} ({})", name(one.role()), scope(&directory, one)))
            .collect();
        let message = match left.is_empty() {
            true => t!("access-role-revoked", caller = caller),
            false => t!("access-role-revoked-partly", caller = caller, roles = left.join(", ")),
        };
        revoked("access", &message, ended.effective_everywhere, &ended.pending_in)
    };
    form.run(r, action).await
}
