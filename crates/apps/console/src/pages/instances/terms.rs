//! Create, Upgrade and Renew: an instance's quotas and subscription.

use twinkeep_client::v1::{self, ErrorReason};
use twinkeep_core::access::Permission as P;
use twinkeep_core::arn::{DEFAULT_REGION, Region};

use super::{describe, href, load, tab, type_name, type_named};
use crate::input::Input;
use crate::pages::networks::data_zones;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, done};
use crate::view::{Block, Card, Field, Form, Kind, Page, Tone, date, now_ms, time};

const UNLIMITED: i32 = -1;

fn fields(instance: &v1::Instance) -> [Field; 8] {
    let now = instance.specification.unwrap_or_default();
    let quota = |name, label, limit: Option<i32>| {
        Field::new(Kind::Number, name, label).values(limit.map(|limit| limit.to_string())).tracked()
    };
    [
        Field::heading(t!("instances-quotas-heading")),
        quota("qps", t!("instances-qps"), now.qps).reasons(&[ErrorReason::BelowUsage]),
        quota("keys", t!("keys"), now.keys),
        quota("secrets", t!("secrets"), now.secrets),
        quota("vpcs", t!("instances-vpcs"), now.vpcs),
        Field::heading(t!("instances-subscription")),
        Field::new(Kind::Date, "expires_unix_ms", t!("instances-end"))
            .hint(t!("instances-end-hint"))
            .value(date(instance.expires_unix_ms))
            .tracked(),
        Field::new(Kind::Number, "auto_renew_months", t!("instances-renewal-months"))
            .hint(t!("instances-renewal-hint"))
            .nonzero(instance.auto_renew_months)
            .tracked(),
    ]
}

/// Returns the quotas that were edited.
fn specification(form: &Input, usage: v1::InstanceUsage) -> Result<v1::InstanceSpecification> {
    let quota = |name, used: u64| match form.number(name)? {
        _ if !form.is_edited(name) => Ok(None),
        Some(limit) if u64::from(limit) < used => {
            Err(Problem::field(name, t!("instances-below-usage", count = used)))
        }
        limit => Ok(Some(limit.map_or(UNLIMITED, u32::cast_signed))),
    };
    Ok(v1::InstanceSpecification {
        qps: quota("qps", 0)?,
        keys: quota("keys", usage.keys)?,
        secrets: quota("secrets", usage.secrets)?,
        vpcs: quota("vpcs", usage.vpcs.into())?,
    })
}

pub(crate) async fn create(r: &Request<'_>) -> Result<Reply> {
    let kind = type_named(r.query.raw("type"));
    let types = [
        ("Software", t!("instances-storage-software")),
        ("Hardware", t!("instances-storage-hardware")),
        ("External", t!("instances-storage-external")),
    ];
    let has_two_zones = data_zones(r).await?.len() > 1;
    let networks = [("vpc", t!("instances-callers-vpc")), ("any", t!("instances-callers-any"))];
    let form =
        Form::new(t!("instances-create"), t!("instances-create-summary"), &tab(kind)).with([
            Field::text("name", t!("name"))
                .hint(t!("instances-name-hint"))
                .required()
                .reasons(&[ErrorReason::AlreadyExists]),
            Field::radios("type", t!("instances-storage"), &types).value(type_name(kind)),
            Field::radios("network", t!("instances-callers"), &networks)
                .hint(t!("instances-callers-hint"))
                .value(if has_two_zones { "vpc" } else { "any" }),
        ]);
    let aws = [
        Field::heading(t!("instances-aws")),
        Field::text("aws_region", t!("instances-aws-region"))
            .hint(t!("instances-aws-region-hint"))
            .value(DEFAULT_REGION),
    ];
    let action = async {
        if r.form.has("aws_region") && r.form.text("aws_region").parse::<Region>().is_err() {
            return Err(Problem::field("aws_region", t!("instances-aws-region-wrong")));
        }
        let no_enable = r.form.raw("network") != "any";
        let request = v1::CreateInstanceRequest {
            name: r.form.text("name"),
            r#type: type_named(r.form.raw("type")).into(),
            aws_region: r.form.text("aws_region"),
            no_enable,
            specification: Some(specification(&r.form, Default::default())?),
            expires_unix_ms: r.form.unix_ms("expires_unix_ms")?,
            auto_renew_months: r.form.count("auto_renew_months")?,
            ..Default::default()
        };
        let created = r.client.create_instance(request).await?.instance.unwrap_or_default();
        match created.state() {
            v1::InstanceState::Enabled => {
                done(&href("view", &created), t!("instances-created-serving"))
            }
            _ if no_enable => done(&href("enable", &created), t!("instances-created")),
            _ => done(&href("connect", &created), t!("instances-created-unconnected")),
        }
    };
    form.with(fields(&Default::default())).with(aws).run(r, action).await
}

pub(crate) async fn upgrade(r: &Request<'_>) -> Result<Reply> {
    let (instance, back) = load(r).await?;
    let action = async {
        let (form, usage) = (&r.form, describe(r).await?.usage.unwrap_or_default());
        let request = v1::UpgradeInstanceRequest {
            instance_id: instance.instance_id.clone(),
            specification: Some(specification(form, usage)?),
            expires_unix_ms: form
                .is_edited("expires_unix_ms")
                .then_some(form.unix_ms("expires_unix_ms")?),
            auto_renew_months: form
                .is_edited("auto_renew_months")
                .then_some(form.count("auto_renew_months")?),
            ..Default::default()
        };
        r.client.upgrade_instance(request).await?;
        done(&back.href, t!("instances-upgraded"))
    };
    let mut form = Form::new(t!("instances-upgrade-title"), t!("instances-upgrade-summary"), &back)
        .with(fields(&instance));
    if ends_earlier(&r.form, &instance) {
        let warning = t!("instances-earlier-end", date = r.form.text("expires_unix_ms"));
        form = form.with([Field::heading(&warning)]).confirm(&instance.name);
    }
    form.run(r, action).await
}

/// Tells whether the submitted end date would stop the instance earlier than it stops now.
fn ends_earlier(form: &Input, instance: &v1::Instance) -> bool {
    let before_ms = if instance.expires_unix_ms == 0 { u64::MAX } else { instance.expires_unix_ms };
    form.is_edited("expires_unix_ms")
        && form.unix_ms("expires_unix_ms").is_ok_and(|at_ms| (now_ms()..before_ms).contains(&at_ms))
}

pub(crate) async fn renew(r: &Request<'_>) -> Result<Reply> {
    let (instance, back) = load(r).await?;
    if instance.expires_unix_ms == 0 {
        let upgrade = href("upgrade", &instance);
        let upgrade = r.action(t!("instances-upgrade"), upgrade, P::UpgradeInstance, On::Cluster);
        let note = Block::Remedy(Tone::Info, t!("instances-renew-needless").to_owned(), upgrade);
        let mut page = Page::new(t!("instances-renew-title"), "");
        (page.parent, page.cards) = (Some(back), vec![Card::new("", [note]).narrow()]);
        return Ok(page.into());
    }
    let months = Field::new(Kind::Number, "months", t!("instances-months"))
        .hint(t!("instances-months-hint"));
    let form = Form::new(
        t!("instances-renew-title"),
        t!("instances-renew-summary", time = time(instance.expires_unix_ms)),
        &back,
    );
    let action = async {
        let request = v1::RenewInstanceRequest {
            instance_id: instance.instance_id,
            months: r.form.count("months")?,
            ..Default::default()
        };
        let renewed = r.client.renew_instance(request).await?.instance.unwrap_or_default();
        done(&back.href, t!("instances-renewed", date = date(renewed.expires_unix_ms)))
    };
    form.with([months.value(12).required()]).run(r, action).await
}
