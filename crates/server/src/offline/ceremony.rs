//! A person's steps in a root key ceremony: approving or cancelling its order, and
//! `twinkeepd operator-confirm`. They need no node.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::admission::Approval;
use twinkeep_core::name::CallerName;
use twinkeep_core::root::{Handout, RootLabel};
use twinkeep_core::topology::NodeRole;
use twinkeep_files::input;
use twinkeep_keyring::OperatorKey;
use twinkeep_keyring::recovery::Identity;
use twinkeep_orders::{RootOrderFile, handout, root_order};

use super::operator::{check_not_expired, identity};
use crate::identity::write_private;

/// Shows an order on standard error, and signs its approval or its cancellation.
pub(super) fn sign_order(
    identity: &Identity,
    name: CallerName,
    file: &RootOrderFile,
    cancel: bool,
    now_ms: u64,
) -> anyhow::Result<Approval> {
    let order = file.order();
    let own = identity.public_key().operator(name.clone());
    ensure!(
        order.approvers.members.contains(&own),
        "the order lists no current operator {name} with this key; check --name and --key"
    );
    if cancel {
        eprintln!("operator {name} cancels this root key ceremony:\n{file}");
        return Ok(identity.cancel_root(name, order));
    }
    check_not_expired(order.expires_ms, now_ms, "twinkeep cluster rotate-root")?;
    let holders = order.holders.iter().flat_map(|holders| &holders.members);
    for person in order.operators.members.iter().chain(holders) {
        let key = root_order::public_key(person).parse::<OperatorKey>();
        key.with_context(|| format!("the key of {} is not valid; write a new order", person.name))?;
    }
    eprintln!(
        "operator {name} approves a new root key, which a threshold of the people below can \
         recover:\n{file}"
    );
    Ok(identity.approve_root(name, order))
}

/// Decrypts and stores a person's share of a new root key, and signs that they have it.
#[derive(Debug, clap::Args)]
pub(crate) struct OperatorConfirm {
    /// The person's key file.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// The person's name in the order.
    #[arg(long)]
    name: CallerName,
    /// Directory for the share, the recovery bundle and the audit key. Created with mode 0700.
    #[arg(long, value_name = "FOLDER")]
    out: PathBuf,
    /// The handout, from `twinkeep cluster rotate-root` or `twinkeep operator change`.
    handout: PathBuf,
}

impl OperatorConfirm {
    /// Shows on standard error what is stored and signed, and prints the confirmation.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let cannot = || format!("cannot read {}", self.handout.display());
        let text = input::text(&self.handout).with_context(cannot)?;
        let handout = handout::parse(&text).with_context(cannot)?;
        println!("{}", confirm(&identity(&self.key)?, self.name, &handout, &self.out)?);
        Ok(())
    }
}

/// Signs only after the files are on disk. Works after the order has expired too, for a person who
/// did not confirm before the switch.
fn confirm(
    identity: &Identity,
    name: CallerName,
    handout: &Handout,
    out: &Path,
) -> anyhow::Result<Approval> {
    let received = identity.receive(&name, handout).context("the handout is not confirmed")?;
    let (order, label) = (&handout.order, RootLabel::of(&handout.keys.command_key));
    eprintln!(
        "{name} confirms root key {label} of this order:\n{}\n",
        RootOrderFile::new(order.clone())?
    );
    let created = twinkeep_sysmem::file::create_dir_all(out, 0o700);
    created.with_context(|| format!("cannot create {}", out.display()))?;
    if let Some(share) = &received.share {
        let data = order.members.iter().filter(|member| member.role == NodeRole::Data);
        let pins: Vec<_> = data.map(|member| (member.node, member.spki_sha256)).collect();
        let text = twinkeep_orders::share_file(share.danger_expose(), &pins);
        store(&out.join(format!("share-{label}.txt")), &text, "your unseal share; keep it secret")?;
    }
    let bundle = out.join(format!("recovery-bundle-{label}"));
    store(&bundle, &handout.files.bundle, "the recovery bundle; store it off site")?;
    let audit_key = PublicKey(handout.keys.audit_key).to_pem();
    store(&out.join(format!("audit-key-{label}.pem")), &audit_key, "for `twinkeep audit verify`")?;
    eprintln!(
        "Keep your earlier share and bundle until you are told that the rotation is complete."
    );
    for other in labels_of_same_epoch(out, label) {
        eprintln!(
            "warning: {} also has files of root key {other}. If that key was staged but never \
             used, as after --restage or --cancel, delete its files and replace their off-site \
             copies. If a restore undid its rotation, keep its bundle as long as its snapshots",
            out.display()
        );
    }
    Ok(identity.confirm(name, handout))
}

/// Returns the other root keys that have a bundle in `folder` and the epoch of `label`. The files
/// do not show whether such a key was ever used, so only their owner can delete them.
fn labels_of_same_epoch(folder: &Path, label: RootLabel) -> impl Iterator<Item = RootLabel> {
    let files = folder.read_dir().into_iter().flatten().flatten();
    files
        .filter_map(|file| {
            file.file_name().to_str()?.strip_prefix("recovery-bundle-")?.parse().ok()
        })
        .filter(move |other: &RootLabel| other.epoch == label.epoch && *other != label)
}

/// Writes a private file unless it exists, and reads it back.
fn store(path: &Path, text: &str, purpose: &str) -> anyhow::Result<()> {
    if !path.exists() {
        write_private(path, text.as_bytes())?;
    }
    let stored = input::secret(path).with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(
        *stored == text,
        "{} exists with other content; move it away, or choose another --out",
        path.display()
    );
    eprintln!("{}: {purpose}", path.display());
    Ok(())
}
