//! `twinkeep recover admin-order` and `twinkeep recover admin`: creates an administrator with the
//! operators' approval.
//!
//! Both use a data node's admin socket, because every caller certificate may have been lost.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use serde::Serialize;
use time::OffsetDateTime;
use tonic::{Code, Status};
use twinkeep_client::Error;
use twinkeep_core::admin_recovery::AdminOrder;
use twinkeep_core::id::Incarnation;
use twinkeep_core::name::CallerName;
use twinkeep_files::input;
use twinkeep_orders::AdminOrderFile;
use twinkeep_orders::order::requested_key;
use twinkeep_pki::{PrivateKey, pem};
use twinkeep_proto::local::v1::local_service_client::LocalServiceClient;
use twinkeep_proto::local::v1::{DescribeClusterRequest, RecoverAdminRequest};

use crate::commands::cluster::admission::{LIFETIME_S, approvals_of};
use crate::system::admin_socket::connect;
use crate::system::private::{private_folder, write_private};
use crate::ui::exit::Advice;
use crate::ui::output::{Format, Show, replace, show, shown, time};

/// The arguments of `recover admin-order`.
#[derive(Debug, clap::Args)]
pub(crate) struct Order {
    /// The administrator's name. An existing name keeps its other roles, and its other certificates
    /// gain the admin role too.
    caller: CallerName,
    /// A data node's socket: `admin.sock` in its data folder.
    #[arg(long, value_name = "FILE")]
    socket: PathBuf,
    /// Folder for NAME.order.toml and, without `--csr`, NAME.key. Created with mode 0700.
    #[arg(long, value_name = "FOLDER")]
    out: PathBuf,
    /// The administrator's own certificate signing request (PKCS#10, PEM); without it a key is
    /// generated here.
    #[arg(long, value_name = "FILE")]
    csr: Option<PathBuf>,
}

/// An order for a new administrator, and its approvals.
#[derive(Debug, clap::Args)]
pub(crate) struct Apply {
    /// The order from `twinkeep recover admin-order`. NAME.pem and endpoint-root.pem are written
    /// beside it.
    order: PathBuf,
    /// An unsealed data node's socket: `admin.sock` in its data folder.
    #[arg(long, value_name = "FILE")]
    socket: PathBuf,
    /// An approval from `twinkeep operator approve`, or a file with one per line; as many as the
    /// cluster needs.
    #[arg(long = "approval", value_name = "FILE|TEXT", required = true)]
    approvals: Vec<String>,
}

impl Order {
    pub(super) async fn run(self, format: Format) -> anyhow::Result<()> {
        let mut node = LocalServiceClient::new(connect(&self.socket).await?);
        let cluster =
            node.describe_cluster(DescribeClusterRequest {}).await.map_err(refused)?.into_inner();
        let file = |ending: &str| self.out.join(format!("{}.{ending}", self.caller));
        let path = file("order.toml");
        for taken in [&path, &file("pem")] {
            ensure!(
                !taken.exists(),
                "{} already exists; choose another directory with --out",
                shown(taken)
            );
        }
        private_folder(&self.out)?;
        let (csr_pem, private_key) = match &self.csr {
            Some(csr) => (read(csr)?, None),
            None => {
                let key = PrivateKey::generate().context("cannot generate a key")?;
                write_private(&file("key"), pem::danger_private_key(&key).as_bytes())?;
                (pem::certificate_request(&key.certificate_request()?), Some(file("key")))
            }
        };
        let order = AdminOrder {
            cluster: cluster.cluster_id.parse()?,
            incarnation: Incarnation::new(cluster.incarnation)?,
            caller: self.caller.clone(),
            spki_sha256: requested_key(&csr_pem)?.sha256(),
            expires_ms: (u64::try_from(OffsetDateTime::now_utc().unix_timestamp())? + LIFETIME_S)
                * 1000,
        };
        let (spki_sha256, expires) = (hex::encode(order.spki_sha256), time(order.expires_ms));
        write_private(&path, AdminOrderFile::new(order, csr_pem)?.to_text().as_bytes())?;
        let approvals_min = cluster.approvals_min;
        show(format, &Ordered { order: path, private_key, spki_sha256, approvals_min, expires })
    }
}

impl Apply {
    pub(super) async fn run(self, format: Format) -> anyhow::Result<()> {
        let order = read(&self.order)?;
        let file = AdminOrderFile::parse(&order)
            .with_context(|| format!("cannot parse {}", shown(&self.order)))?;
        let mut approvals = Vec::new();
        for argument in &self.approvals {
            approvals.extend(approvals_of(argument)?.iter().map(ToString::to_string));
        }
        let caller = file.order().caller.to_string();
        let certificate = self.order.with_file_name(format!("{caller}.pem"));
        ensure!(!certificate.exists(), "{} exists; move it away first", shown(&certificate));
        let mut node = LocalServiceClient::new(connect(&self.socket).await?);
        let issued = node
            .recover_admin(RecoverAdminRequest { order, approvals })
            .await
            .map_err(refused)?
            .into_inner();
        write_private(&certificate, issued.certificate_chain_pem.as_bytes())?;
        let root = self.order.with_file_name("endpoint-root.pem");
        if !root.exists() {
            replace(&root, issued.endpoint_root_pem.as_bytes(), 0o600)?;
        }
        show(
            format,
            &Recovered { caller, certificate, root, not_after: time(issued.not_after_unix_ms) },
        )
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    input::text(path).with_context(|| format!("cannot read {}", shown(path)))
}

fn refused(status: Status) -> anyhow::Error {
    let message = status.message().to_owned();
    match status.code() {
        Code::PermissionDenied => {
            anyhow::Error::new(Error::Denied(message.into())).context(Advice {
                what: "admin access was not recovered",
                hint: "each operator approves this exact order with `twinkeep operator approve`",
            })
        }
        _ => anyhow!(message),
    }
}

#[derive(Debug, Serialize)]
struct Ordered {
    order: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    private_key: Option<PathBuf>,
    spki_sha256: String,
    approvals_min: u32,
    expires: String,
}

impl Show for Ordered {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let order = shown(&self.order);
        writeln!(out, "order        {order}")?;
        if let Some(key) = &self.private_key {
            writeln!(out, "private key  {}", shown(key))?;
        }
        writeln!(out, "public key   {}", self.spki_sha256)?;
        writeln!(
            out,
            "\n{} operators have to confirm the public key with you and approve by {}:",
            self.approvals_min, self.expires
        )?;
        writeln!(out, "  twinkeep operator approve --key FILE --name NAME {order}")?;
        writeln!(
            out,
            "Then run:\n  twinkeep recover admin {order} --socket FILE --approval FILE --approval \
             FILE"
        )
    }
}

#[derive(Debug, Serialize)]
struct Recovered {
    caller: String,
    certificate: PathBuf,
    root: PathBuf,
    not_after: String,
}

impl Show for Recovered {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "certificate  {}", shown(&self.certificate))?;
        writeln!(out, "root         {}", shown(&self.root))?;
        writeln!(out, "valid until  {}", self.not_after)?;
        writeln!(
            out,
            "\n{} has the ADMIN role on the whole cluster. Use it with --certificate, \
             --private-key and --root.",
            self.caller
        )
    }
}
