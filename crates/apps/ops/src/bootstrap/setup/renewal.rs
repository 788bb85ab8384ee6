//! Checks the certificates of `admin` and `ops`, and renews those that are due.
//!
//! A renewal keeps the key and does not revoke the old certificate. It therefore replaces a single
//! file and needs no lock, and the owner's off-host copy stays valid until its own expiry.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Serialize;
use time::OffsetDateTime;
use twinkeep_cli_base::ui::output::{Show, plain, replace, replace_with, shown, time};
use twinkeep_client::{Client, Error, v1};
use twinkeep_files::input;
use twinkeep_pki::{Facts, pem};

use super::super::cluster_file::ClusterFile;
use super::super::host::retry;
use super::super::{ADMIN, OPS};
use super::layout::Layout;
use super::{CLUSTER_FILE, OUTPUT, WAIT_MAX, endpoints, new_admin};
use crate::context::{CallerFiles, Context};

/// The age at which a certificate is renewed, unless half of its lifetime is less.
const AGE_MAX_S: u64 = 30 * 24 * 3600;
const CALL_MAX: Duration = Duration::from_secs(10);

#[derive(Serialize)]
pub(super) struct Certificate {
    pub(super) caller: &'static str,
    pub(super) valid_until: String,
    renewed: bool,
}

#[derive(Default, Serialize)]
pub(super) struct Report {
    pub(super) certificates: Vec<Certificate>,
    #[serde(skip)]
    pub(super) failures: Vec<anyhow::Error>,
}

impl Show for Report {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        self.certificates.iter().try_for_each(|Certificate { caller, valid_until, renewed }| {
            let state = if *renewed { "was renewed, and is" } else { "is" };
            writeln!(out, "The certificate of {caller} {state} valid until {valid_until}.")
        })
    }
}

/// Runs `setup --renew`.
pub(super) async fn run(context: &impl Context, layout: &Layout) -> anyhow::Result<()> {
    let path = layout.setup.join(CLUSTER_FILE);
    let text = input::text(&path).with_context(|| {
        format!("cannot read {}; run setup without --renew first", shown(&path))
    })?;
    let cluster =
        ClusterFile::parse(&text).with_context(|| format!("{} is not valid", shown(&path)))?;
    let mut report = renew(layout, &cluster).await;
    let Some(last) = report.failures.pop() else { return context.show(&report) };
    report.failures.iter().for_each(|error| say!("{}", plain(&format!("{error:#}"))));
    Err(new_admin::explain(last, layout, &cluster))
}

/// Renews what is due. A failure is also saved beside the certificate, where `doctor` finds it.
pub(super) async fn renew(layout: &Layout, cluster: &ClusterFile) -> Report {
    let mut report = Report::default();
    for caller in [ADMIN, OPS] {
        let files = CallerFiles { folder: layout.setup.join(OUTPUT).join(caller), caller };
        let (path, failure) = (files.path("pem"), files.folder.join(CallerFiles::RENEWAL_ERROR));
        if caller == ADMIN && matches!(path.try_exists(), Ok(false)) {
            say!("{} was removed, so it is not renewed", shown(&path));
            continue;
        }
        // At boot, the node may still be starting.
        let attempt = async || match renew_one(&files, cluster).await {
            Err(error) if !is_refused(&error) => Err(error),
            finished => Ok(finished),
        };
        match retry("the node", WAIT_MAX, attempt).await.and_then(|finished| finished) {
            Ok(certificate) => {
                let _ = fs::remove_file(failure);
                report.certificates.push(certificate);
            }
            Err(error) => {
                // An outage between renewals leaves nothing to fix.
                if is_refused(&error) || facts(&path).is_ok_and(|facts| is_due(&facts)) {
                    let text = format!("{error:#}");
                    let _ = write_like(&path, &failure, &text)
                        .or_else(|_| replace(&failure, text.as_bytes(), 0o600));
                }
                report.failures.push(error.context(format!("cannot renew {}", shown(&path))));
            }
        }
    }
    report
}

async fn renew_one(
    files: &CallerFiles<'static>,
    cluster: &ClusterFile,
) -> anyhow::Result<Certificate> {
    let (path, previous) = (files.path("pem"), files.path("previous.pem"));
    let mut current = facts(&path)?;
    if current.not_before_unix > now_unix()
        && let Ok(older) = facts(&previous)
        && older.spki_sha256 == current.spki_sha256
        && older.valid_at(now_unix())
    {
        say!("{} was renewed while the clock was ahead; undoing that", shown(&path));
        write_like(&path, &path, &chain_text(&previous)?)?;
        current = older;
    }
    let client = check(files, cluster).await?;
    let issuing = follow_cas(&client, files).await?;
    let renewed = is_due(&current) || issuing.is_some_and(|one| one != current.generation);
    if renewed {
        // First, so that a full disk does not use up the caller's certificates.
        write_like(&path, &previous, &chain_text(&path)?)?;
        let key = pem::read_private_key(&input::pem(files.path("key"), input::SECRET_BYTES_MAX)?)?;
        let csr_pem = pem::certificate_request(&key.certificate_request()?);
        let request = v1::RenewCertificateRequest { csr_pem, ..Default::default() };
        let chain = client.renew_certificate(request).await?.certificate_chain_pem;
        write_like(&path, &path, &chain)?;
        let old = std::mem::replace(&mut current, facts(&path)?);
        ensure!(
            current.not_after_unix > old.not_after_unix || current.generation != old.generation,
            "it cannot outlast its CA, which expires at {}; see docs/operations/cas.md",
            time(current.not_after_unix.saturating_mul(1000))
        );
    }
    let valid_until = time(current.not_after_unix.saturating_mul(1000));
    Ok(Certificate { caller: files.caller, valid_until, renewed })
}

/// Gives the caller the endpoint roots that the cluster trusts. Returns the generation of the CAs
/// that issue certificates, unless the caller has lost the role that can ask for it.
async fn follow_cas(client: &Client, files: &CallerFiles<'_>) -> anyhow::Result<Option<u32>> {
    let cas = match client.describe_cas(Default::default()).await {
        Err(Error::Denied(_)) => return Ok(None),
        described => described?,
    };
    let roots = pem::certificates(&pem::read_certificates(cas.endpoint_roots_pem.as_bytes())?);
    let path = files.folder.join(CallerFiles::ROOT);
    if chain_text(&path)? != roots {
        write_like(&path, &path, &roots)?;
        say!("{} now has the cluster's current CAs", shown(&path));
    }
    Ok(cas.issuing.map(|issuing| issuing.generation))
}

/// Writes a file with the owner, group and mode of `certificate`, which root may renew for a user.
fn write_like(certificate: &Path, path: &Path, text: &str) -> anyhow::Result<()> {
    let old = certificate.metadata();
    let old = old.with_context(|| format!("cannot read {}", shown(certificate)))?;
    replace_with(path, text.as_bytes(), 0o600, |new| {
        // The mode comes first, because changing that of another user's file needs CAP_FOWNER.
        new.set_permissions(Permissions::from_mode(old.mode() & 0o777))?;
        let Err(error) = fchown(new, Some(old.uid()), Some(old.gid())) else { return Ok(()) };
        // The file is not secret, and an expired certificate would lock out its owner too.
        say!("warning: cannot keep the owner and group of {}: {error}", shown(path));
        let _ = fchown(new, None, Some(old.gid()));
        if new.metadata()?.uid() != old.uid() {
            new.set_permissions(Permissions::from_mode((old.mode() & 0o777) | 0o444))?;
        }
        Ok(())
    })
}

/// Returns only a file's certificates, so that a link cannot make root copy anything else.
fn chain_text(path: &Path) -> anyhow::Result<String> {
    Ok(pem::certificates(&pem::read_certificates(&input::pem(path, input::TEXT_BYTES_MAX)?)?))
}

/// Returns a client if the cluster accepts the caller's certificate.
pub(super) async fn check(
    files: &CallerFiles<'_>,
    cluster: &ClusterFile,
) -> anyhow::Result<Client> {
    let client = files.client(endpoints(cluster))?.with_deadline(CALL_MAX);
    client.get_caller_identity(Default::default()).await?;
    Ok(client)
}

/// Tells whether the credential or its files caused an error, so that waiting does not help.
pub(super) fn is_refused(error: &anyhow::Error) -> bool {
    let call = error.chain().find_map(|cause| cause.downcast_ref::<Error>());
    matches!(call, None | Some(Error::Unauthenticated(_) | Error::Denied(_)))
}

fn is_due(facts: &Facts) -> bool {
    let lifetime = facts.not_after_unix.saturating_sub(facts.not_before_unix);
    now_unix().saturating_sub(facts.not_before_unix) >= AGE_MAX_S.min(lifetime / 2)
}

pub(super) fn facts(path: &Path) -> anyhow::Result<Facts> {
    let read = || {
        let chain = pem::read_certificates(&input::pem(path, input::TEXT_BYTES_MAX)?)?;
        anyhow::Ok(Facts::of(chain.first().context("it contains no certificate")?)?)
    };
    read().with_context(|| format!("cannot read {}", shown(path)))
}

pub(super) fn now_unix() -> u64 {
    u64::try_from(OffsetDateTime::now_utc().unix_timestamp()).unwrap_or(0)
}
