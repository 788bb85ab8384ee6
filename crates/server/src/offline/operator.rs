//! `twinkeepd operator-key` and `twinkeepd operator-approve`: operator key commands, which need no
//! node.

use std::path::{Path, PathBuf};

use anyhow::Context;
use twinkeep_core::admission::Approval;
use twinkeep_core::clock::Clock;
use twinkeep_core::name::CallerName;
use twinkeep_files::input;
use twinkeep_keyring::recovery::Identity;
use twinkeep_keyring::recovery_file;
use twinkeep_orders::order::is_recovery;
use twinkeep_orders::{AdminOrderFile, NodeList, OrderFile, RecoveryOrderFile, RootOrderFile};

use super::ceremony::sign_order;
use crate::clock::SystemClock;
use crate::identity::write_private;

/// Generates or reads an operator key, and prints its public key. The key file is an ordinary age
/// identity.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct OperatorKey {
    /// File for the key, mode 0600. Never overwritten.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Print the public key of an existing key file.
    #[arg(long, value_name = "FILE")]
    public: Option<PathBuf>,
}

impl OperatorKey {
    /// Generates or reads the key.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let identity = match (self.out, self.public) {
            (Some(path), _) => generate(&path)?,
            (None, Some(path)) => identity(&path)?,
            (None, None) => unreachable!("clap asks for one of them"),
        };
        println!("{}", identity.public_key());
        Ok(())
    }
}

fn generate(path: &Path) -> anyhow::Result<Identity> {
    anyhow::ensure!(
        !path.exists(),
        "{path} exists, and keys are never overwritten; print its public key with `twinkeep \
         operator key --public {path}`",
        path = path.display()
    );
    let identity = Identity::generate();
    write_private(path, identity.danger_to_text().as_bytes())?;
    Ok(identity)
}

/// Reads an operator's key file.
pub(super) fn identity(path: &Path) -> anyhow::Result<Identity> {
    let text = recovery_file::read(path, None)
        .with_context(|| format!("cannot read {}", path.display()))?;
    let line = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'));
    line.and_then(Identity::parse)
        .with_context(|| format!("{} contains no operator key", path.display()))
}

/// Shows an order and signs it: to admit a node, to rotate the root key, to recover the cluster, or
/// to recover admin access.
#[derive(Debug, clap::Args)]
pub(crate) struct OperatorApprove {
    /// The operator's key file.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// The operator's name, as registered in the cluster.
    #[arg(long)]
    name: CallerName,
    /// Sign the cancellation of a root key order that you approved.
    #[arg(long)]
    cancel: bool,
    /// The order, from `twinkeep cluster bootstrap`, `cluster order`, `cluster rotate-root`,
    /// `operator change`, `recover plan` or `recover admin-order`.
    order: PathBuf,
}

impl OperatorApprove {
    /// Shows on standard error what is signed, and prints the approval.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let text = input::text(&self.order)
            .with_context(|| format!("cannot read {}", self.order.display()))?;
        let refused = || format!("{} is not approved", self.order.display());
        let identity = identity(&self.key)?;
        if self.cancel || RootOrderFile::is_one(&text) {
            let file = RootOrderFile::parse(&text).with_context(refused)?;
            let now_ms = SystemClock.unix_ms();
            println!("{}", sign_order(&identity, self.name, &file, self.cancel, now_ms)?);
            return Ok(());
        }
        if AdminOrderFile::is_one(&text) {
            let file = AdminOrderFile::parse(&text).with_context(refused)?;
            check_not_expired(
                file.order().expires_ms,
                SystemClock.unix_ms(),
                "twinkeep recover admin-order",
            )?;
            eprintln!(
                "operator {} approves that the holder of this key becomes an administrator, with \
                 access to every key:\n{file}",
                self.name
            );
            println!("{}", identity.approve_admin(self.name, file.order()));
            return Ok(());
        }
        if NodeList::is_one(&text) {
            let list = NodeList::parse(&text).with_context(refused)?;
            let expires_ms = list.first().expires_ms;
            check_not_expired(expires_ms, SystemClock.unix_ms(), "twinkeep cluster bootstrap")?;
            eprintln!("operator {} approves that these nodes join:\n{list}", self.name);
            for file in list.nodes().values() {
                println!("{}", identity.approve(self.name.clone(), file.order()));
            }
            return Ok(());
        }
        if is_recovery(&text) {
            let file = RecoveryOrderFile::parse(&text).with_context(refused)?;
            let order = file.order();
            check_not_expired(order.expires_ms, SystemClock.unix_ms(), "twinkeep recover plan")?;
            eprintln!(
                "operator {} approves recovering a cluster that has lost its quorum as a new \
                 incarnation, and confirms that the nodes listed here are powered off and will \
                 stay off:\n{file}",
                self.name
            );
            println!("{}", identity.approve_recovery(self.name, order));
            return Ok(());
        }
        let order = OrderFile::parse(&text).with_context(refused)?;
        eprintln!("operator {} approves that one node joins:\n{order}", self.name);
        println!("{}", approve(&identity, self.name, &order, SystemClock.unix_ms())?);
        Ok(())
    }
}

/// Rejects an expired order early. The cluster makes the authoritative check.
pub(super) fn check_not_expired(expires_ms: u64, now_ms: u64, writer: &str) -> anyhow::Result<()> {
    let is_valid = expires_ms > now_ms;
    anyhow::ensure!(is_valid, "the order has expired; create a new one with `{writer}`");
    Ok(())
}

fn approve(
    identity: &Identity,
    name: CallerName,
    file: &OrderFile,
    now_ms: u64,
) -> anyhow::Result<Approval> {
    check_not_expired(file.order().expires_ms, now_ms, "twinkeep cluster order")?;
    Ok(identity.approve(name, file.order()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use twinkeep_core::admission::AdmissionOrder;
    use twinkeep_core::id::{ClusterId, Incarnation};
    use twinkeep_core::signing::SignatureVerifier;
    use twinkeep_core::topology::NodeRole;
    use twinkeep_keyring::CommandVerifier;
    use twinkeep_pki::{PrivateKey, pem};

    use super::*;

    fn order() -> OrderFile {
        let key = PrivateKey::generate().unwrap();
        let order = AdmissionOrder {
            cluster: ClusterId::from_bytes([0x10; 16]),
            incarnation: Incarnation::FIRST,
            spki_sha256: key.public_key().sha256(),
            role: NodeRole::Data,
            zone: "zone-b".parse().unwrap(),
            expires_ms: 1_800_000_000_000,
        };
        let csr_pem = pem::certificate_request(&key.certificate_request().unwrap());
        OrderFile::new(order, csr_pem).unwrap()
    }

    #[test]
    fn key_file_is_private_and_round_trips() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ann.age");
        let generated = generate(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(identity(&path).unwrap().public_key(), generated.public_key());
        let again = generate(&path).unwrap_err().to_string();
        assert!(again.contains("keys are never overwritten"), "{again}");
        let wrong = folder.path().join("wrong");
        std::fs::write(&wrong, generated.public_key().to_string()).unwrap();
        assert!(identity(&wrong).unwrap_err().to_string().ends_with("contains no operator key"));
        std::fs::write(&wrong, "#".repeat(input::SECRET_BYTES_MAX + 1)).unwrap();
        assert!(format!("{:#}", identity(&wrong).unwrap_err()).contains("over the limit"));
    }

    #[test]
    fn approval_verifies_and_expired_order_is_refused() {
        let (identity, file) = (Identity::generate(), order());
        let ann: CallerName = "ann".parse().unwrap();
        let expires_ms = file.order().expires_ms;
        let approval = approve(&identity, ann.clone(), &file, expires_ms - 1).unwrap();
        let key = identity.public_key().operator(ann.clone()).signing_key;
        assert!(CommandVerifier.verify(&key, &file.order().message(), &approval.signature));
        assert!(approve(&identity, ann, &file, expires_ms).is_err());
    }
}
