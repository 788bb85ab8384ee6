//! `twinkeep instance hsm connect` and `reconnect`. No option takes the password: arguments are for everybody to read.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use twinkeep_client::{Client, v1};
use twinkeep_pki::input;

use super::{Status, Which, patient};
use crate::context::Context;
use crate::output::show;
use crate::seal::read_line;

#[derive(Debug, clap::Args)]
pub(crate) struct Connect {
    #[command(flatten)]
    instance: Which,
    /// How a zone's nodes reach the HSM cluster, once for each zone: `a=hsm-a`, or `a=hsm-a,hsm-b` with a second choice. The
    /// names are those of files in the nodes' `hsm.endpoints-dir`. Where the zone has several vSwitches: `a/vsw-1=hsm-a`.
    #[arg(long, value_name = "ZONE=ENDPOINTS", value_parser = zone)]
    via: Vec<v1::HsmZone>,
    /// A file with the security domain certificate: the root of the HSM cluster's owner, in PEM.
    #[arg(long, value_name = "FILE")]
    security_domain: Option<PathBuf>,
    /// The HSM's user; at first `kmsuser`.
    #[arg(long)]
    user: Option<String>,
    /// A file whose first line is the password. Without it that is asked for, or read from the input.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Encryptions after which an AES key gets a new version: 1000 to 1073741824, at first the latter.
    #[arg(long, value_name = "COUNT")]
    rotate_after: Option<u64>,
}

impl Connect {
    pub(super) async fn run(self, context: &Context, client: &Client) -> anyhow::Result<()> {
        let instance_id = self.instance.id(client).await?;
        let read = |path: PathBuf| {
            input::text(&path).with_context(|| format!("cannot read {} as PEM", path.display()))
        };
        let request = v1::ConnectHsmRequest {
            instance_id: instance_id.clone(),
            zones: self.via,
            user: self.user.unwrap_or_default(),
            security_domain_pem: self.security_domain.map(read).transpose()?.unwrap_or_default(),
            password: input::without_bom(&read_line(
                self.password_file,
                "password of the HSM's user",
            )?)
            .to_owned(),
            rotate_after: self.rotate_after.unwrap_or_default(),
            min_state_index: 0,
        };
        eprintln!("twinkeep: a node logs in and tries what the HSM offers");
        patient(context, client).connect_hsm(request).await?;
        let status = Status::settled(client, &instance_id).await?;
        show(context.format(), &status)?;
        ensure!(
            status.is_whole(),
            "the HSM took the credential, but not every node is served by it: put right what is said above"
        );
        Ok(())
    }
}

fn zone(text: &str) -> Result<v1::HsmZone, &'static str> {
    let (place, endpoints) =
        text.split_once('=').ok_or("write ZONE=ENDPOINT, for example a=hsm-a")?;
    let (zone, vswitch) = place.split_once('/').unwrap_or((place, ""));
    let endpoints = endpoints.split(',').map(str::to_owned).collect();
    Ok(v1::HsmZone {
        zone: zone.to_owned(),
        vswitch: vswitch.to_owned(),
        endpoints,
        addresses: Vec::new(),
    })
}
