//! The first instance and key, and the context from which one person can use and operate them.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::service::lookup;
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_client::contexts::{Config, File};
use twinkeep_client::v1::{self, Role};
use twinkeep_client::{Client, Error};
use twinkeep_core::arn::{DEFAULT_REGION, Region};

use super::super::ADMIN;
use super::super::output_dir::OutputDir;
use super::layout::resolved;
use crate::context::{CallerFiles, Context, Endpoint};
use crate::work_dir::WorkDir;

pub(super) const INSTANCE: &str = "main";
pub(super) const CONTEXT: &str = "admin";
const KEY: &str = "alias/first";
/// Holds the chosen region, for a run that continues after an error.
const REGION_FILE: &str = "aws-region";

/// Returns the instance's AWS region: that of an earlier run, of the flag, or from the terminal.
pub(super) fn choose_region(
    given: Option<Region>,
    dir: &WorkDir,
    is_complete: bool,
) -> anyhow::Result<Region> {
    let saved = dir.read(REGION_FILE)?.and_then(|text| text.parse::<Region>().ok());
    if let Some(saved) = saved.or_else(|| is_complete.then(Region::default)) {
        ensure!(
            given.is_none_or(|given| given == saved),
            Usage(format!(
                "--aws-region: the instance {INSTANCE} has the region {saved}; omit the flag, and \
                 add an instance with `twinkeep instance create --aws-region`"
            ))
        );
        return Ok(saved);
    }
    let region = given.map_or_else(ask_region, Ok)?;
    dir.write(&dir.path(REGION_FILE), region.as_str())?;
    Ok(region)
}

fn ask_region() -> anyhow::Result<Region> {
    let question = "AWS region of your applications, if they use AWS KMS (permanent)";
    loop {
        match super::ask(question, Some(DEFAULT_REGION.to_owned()))?
            .unwrap_or_default()
            .parse::<Region>()
        {
            Ok(region) => return Ok(region),
            Err(remedy) => say!("{remedy}"),
        }
    }
}

/// Creates the instance and the key unless they exist, gives the admin access, and returns the
/// key's alias.
pub(super) async fn create_key(admin: &Client, region: &Region) -> anyhow::Result<&'static str> {
    say!("creating the instance {INSTANCE} and the key {KEY}");
    let request = v1::CreateInstanceRequest {
        name: INSTANCE.to_owned(),
        r#type: v1::InstanceType::Software.into(),
        aws_region: region.to_string(),
        ..Default::default()
    };
    unless_exists(admin.create_instance(request).await).context("cannot create the instance")?;
    let instance_id = lookup::instance_id(admin, INSTANCE).await?;
    grant(admin, &instance_id).await.context("cannot give the admin access")?;
    let request = v1::CreateKeyRequest {
        instance_id,
        spec: v1::KeySpec::Aes256.into(),
        usage: v1::KeyUsage::EncryptDecrypt.into(),
        setup: Some(v1::KeySetup { alias: KEY.to_owned(), ..Default::default() }),
        ..Default::default()
    };
    unless_exists(admin.create_key(request).await).context("cannot create the key")?;
    Ok(KEY)
}

async fn grant(admin: &Client, instance_id: &str) -> Result<(), Error> {
    let roles = [
        (Role::Operator, ""),
        (Role::Auditor, ""),
        (Role::KeyAdmin, instance_id),
        (Role::KeyUser, instance_id),
    ];
    let grants = roles.map(|(role, scope)| v1::Grant {
        role: role.into(),
        instance_id: scope.to_owned(),
        ..Default::default()
    });
    let (caller, grants) = (ADMIN.to_owned(), grants.into());
    admin.grant_roles(v1::GrantRolesRequest { caller, grants, ..Default::default() }).await?;
    let (caller, instance_id) = (ADMIN.to_owned(), instance_id.to_owned());
    let request = v1::PutPolicyRequest {
        target: Some(v1::PolicyTarget { caller, instance_id, ..Default::default() }),
        template: "secret-admin".to_owned(),
        ..Default::default()
    };
    admin.put_policy(request).await.map(drop)
}

fn unless_exists<T>(created: Result<T, Error>) -> Result<(), Error> {
    match created {
        Ok(_) | Err(Error::Exists(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Refuses options that select another cluster or caller, and a context of the same name that
/// belongs to another cluster.
pub(super) fn check_context(context: &dyn Context, out: &Path) -> anyhow::Result<()> {
    let unused = context.selecting_options();
    ensure!(
        unused.is_empty() || unused == format!(" --context {CONTEXT}"),
        Usage(format!(
            "setup always uses its own context, `{CONTEXT}`; remove `{}`, and unset \
             $TWINKEEP_CONTEXT",
            unused.trim()
        ))
    );
    let path = context.file_path()?;
    let is_ours = |config: &Config| {
        config.root.as_ref().is_some_and(|root| resolved(root).starts_with(resolved(out)))
    };
    ensure!(
        File::read_if_there(&path)?.contexts.get(CONTEXT).is_none_or(is_ours),
        "{} already has a context `{CONTEXT}`; run `twinkeep context remove {CONTEXT}`, or choose \
         another file with --config",
        shown(&path)
    );
    Ok(())
}

/// Creates the admin's context and makes it current. Later runs only update its endpoints. Returns
/// its file.
pub(super) fn save_context(
    context: &dyn Context,
    out: &OutputDir,
    endpoints: Vec<Endpoint>,
    is_complete: bool,
) -> anyhow::Result<PathBuf> {
    let (path, files) = (context.file_path()?, out.caller(ADMIN));
    let mut config = Config { endpoints, ..Config::default() };
    let is_new = !is_complete || !File::read_if_there(&path)?.contexts.contains_key(CONTEXT);
    if is_new {
        config.root = Some(files.folder.join(CallerFiles::ROOT));
        config.certificate = Some(files.path("pem"));
        config.private_key = Some(files.path("key"));
        config.instance = Some(INSTANCE.to_owned());
    }
    context.save(&path, CONTEXT, &config, is_new)?;
    Ok(path)
}

/// Fails unless the cluster accepts the context's credential, which later runs use for nothing
/// else.
pub(super) async fn check_sign_in(context: &dyn Context) -> anyhow::Result<()> {
    let sign_in = async {
        context.client_for(CONTEXT)?.get_caller_identity(Default::default()).await?;
        anyhow::Ok(())
    };
    let what = "the node and its backup are running, but the context `admin` cannot sign in";
    sign_in.await.context(what)
}
