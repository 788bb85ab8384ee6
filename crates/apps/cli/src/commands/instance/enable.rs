//! `twinkeep instance enable`.

use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_cli_base::view::hsm::Status;
use twinkeep_client::{Client, v1};
use twinkeep_files::input;

use super::view::{Described, NO_INSTANCE};
use crate::context::Context;
use crate::service::deadline::slow_client;
use crate::service::lookup;
use crate::ui::output::shown;
use crate::ui::prompt::read_line;

/// Place an instance in a VPC and the data zones. Its keys can then be used only from its
/// associated VPCs.
#[derive(Debug, clap::Args)]
pub(crate) struct Enable {
    /// The instance's id or name.
    instance: String,
    /// Its VPC; see `twinkeep network vpc list`.
    #[arg(long)]
    vpc: String,
    /// A vSwitch of that VPC, once for each data zone. Each needs one free address, or four for a
    /// hardware instance.
    #[arg(long = "vswitch", value_name = "VSWITCH", required = true)]
    vswitches: Vec<String>,
    /// Move an instance that is enabled in other vSwitches. It releases its addresses there.
    #[arg(long = "move")]
    allow_move: bool,
    /// Hardware: the HSM endpoints of a zone, once per zone, such as `a=hsm-a`. They name files in
    /// the nodes' `hsm.endpoints-dir`.
    #[arg(long, value_name = "ZONE=ENDPOINTS", value_parser = zone)]
    via: Vec<v1::InstanceHsmZone>,
    /// Hardware: the security domain certificate (the HSM cluster owner's root), in PEM.
    #[arg(long, value_name = "FILE")]
    security_domain: Option<PathBuf>,
    /// Hardware: the HSM user. Default: `kmsuser`.
    #[arg(long)]
    user: Option<String>,
    /// Hardware: file with the password on its first line. Otherwise it is prompted for or read
    /// from standard input.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

fn zone(text: &str) -> Result<v1::InstanceHsmZone, &'static str> {
    let (zone, endpoints) =
        text.split_once('=').ok_or("expected ZONE=ENDPOINT, for example a=hsm-a")?;
    Ok(v1::InstanceHsmZone {
        zone: zone.to_owned(),
        endpoints: endpoints.split(',').map(str::to_owned).collect(),
    })
}

impl Enable {
    pub(super) async fn run(self, context: &Context, client: &Client) -> anyhow::Result<Described> {
        let instance_id = lookup::instance_id(client, &self.instance).await?;
        let request =
            v1::DescribeInstanceRequest { instance_id: instance_id.clone(), ..Default::default() };
        let before = client.describe_instance(request).await?.instance.context(NO_INSTANCE)?;
        let is_given = !self.via.is_empty()
            || self.security_domain.is_some()
            || self.user.is_some()
            || self.password_file.is_some();
        let is_hardware = before.r#type() == v1::InstanceType::Hardware;
        if is_hardware
            && before.status() == v1::InstanceStatus::Uninitialized
            && (self.via.is_empty() || self.security_domain.is_none())
        {
            return Err(crate::ui::exit::Usage(
                "a hardware instance needs --via for each zone, and --security-domain".to_owned(),
            )
            .into());
        }
        let connects =
            is_given || (is_hardware && before.status() != v1::InstanceStatus::Connected);
        let read = |path: PathBuf| {
            input::text(&path).with_context(|| format!("cannot read {} as PEM", shown(&path)))
        };
        let request = v1::EnableInstanceRequest {
            instance_id: instance_id.clone(),
            vpc: self.vpc,
            vswitches: self.vswitches,
            zones: self.via,
            user: self.user.unwrap_or_default(),
            security_domain_pem: self.security_domain.map(read).transpose()?.unwrap_or_default(),
            password: match connects {
                true => read_line(self.password_file, "password of the HSM's user")?.to_string(),
                false => String::new(),
            },
            allow_move: self.allow_move,
            min_state_index: 0,
        };
        let response = slow_client(context, client).enable_instance(request).await?;
        if connects {
            Status::settled(client, &instance_id).await?;
        }
        Ok(Described::fetch(client, instance_id)
            .await?
            .changed(response.durability)
            .revoked(response.effective_everywhere, response.pending_in))
    }
}
