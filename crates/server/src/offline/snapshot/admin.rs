//! `--admin-out`: a new cluster admin for a restored cluster. Whoever restores has the root key
//! already, so this needs no further approval.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use twinkeep_core::clock::Utc;
use twinkeep_core::id::{ClusterId, NodeId};
use twinkeep_core::name::CallerName;
use twinkeep_core::state::{Fault, Write};
use twinkeep_keyring::CommandVerifier;
use twinkeep_pipeline::ports::{CallerIssuer as _, Issued};
use twinkeep_pki::{PrivateKey, pem};
use twinkeep_state::recovery::add_admin;

use super::point::Point;
use crate::clock::SystemClock;
use crate::identity::write_private;
use crate::ports::custody::NodeCustody;
use crate::ports::issuer::Issuer;

/// Lifetime of the certificate, unless its CA expires first. Its holder can issue longer ones.
const LIFETIME_DAYS: u64 = 30;

/// A new admin's key and certificate, and the directory for them.
pub(super) struct Admin<'a> {
    caller: CallerName,
    key: PrivateKey,
    issued: Issued,
    out: &'a Path,
}

impl<'a> Admin<'a> {
    /// Issues the certificate. The caller is named after the restore: a fixed name would also
    /// promote every existing certificate of that name.
    pub(super) fn issue(
        point: &Point<'_>,
        restore: [u8; 16],
        out: &'a Path,
    ) -> anyhow::Result<Self> {
        let caller = CallerName::parse(&format!("restore-admin-{}", hex::encode(&restore[..4])))?;
        let key = PrivateKey::generate()?;
        let request = pem::certificate_request(&key.certificate_request()?);
        // This custody only decrypts the CA's key, so it needs no real node id.
        let custody = Arc::new(NodeCustody::new(point.incarnation, NodeId::FIRST));
        custody.unseal(point.root.keyring(&point.state)?);
        let lifetime = Duration::from_secs(LIFETIME_DAYS * 24 * 3600);
        let issued = Issuer::new(custody, Arc::new(SystemClock))
            .issue(&point.state.latest(), &caller, &request, lifetime, false)
            .context("--admin-out: cannot issue the certificate")?;
        Ok(Self { caller, key, issued, out })
    }

    /// Grants the admin role, and records the certificate.
    pub(super) fn add_to(&self, state: &mut impl Write, index: u64) -> Result<(), Fault> {
        let facts = &self.issued.facts;
        add_admin(state, facts.serial, facts.details(&self.caller, None), index, &CommandVerifier)
    }

    /// Writes the files where `twinkeep cluster bootstrap --out` expects them.
    pub(super) fn write(&self, cluster: ClusterId) -> anyhow::Result<()> {
        let folder = self.out.join("admin");
        let created = twinkeep_sysmem::file::create_dir_all(&folder, 0o700);
        created.with_context(|| format!("cannot create {}", folder.display()))?;
        let Issued { certificate_chain_pem, endpoint_trust_pem, .. } = &self.issued;
        write_private(&folder.join("admin.key"), pem::danger_private_key(&self.key).as_bytes())?;
        write_private(&folder.join("admin.pem"), certificate_chain_pem.as_bytes())?;
        write_private(&folder.join("endpoint-root.pem"), endpoint_trust_pem.as_bytes())?;
        write_private(&self.out.join("cluster-id"), format!("{cluster}\n").as_bytes())
    }
}

impl fmt::Display for Admin<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the certificate of the new admin {0}, valid until {1}, is in {2}\nto resume the \
             backup as that admin, first run `twinkeep access grant {0} --role OPERATOR \
             --cluster-wide`",
            self.caller,
            Utc(self.issued.not_after_unix_ms),
            self.out.join("admin").display()
        )
    }
}
