//! `twinkeep access issue-certificate`.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use serde::Serialize;
use twinkeep_client::{Client, v1};
use twinkeep_core::credential::is_final_by_default;
use twinkeep_files::input;
use twinkeep_pki::{PrivateKey, pem};

use super::credentials;
use super::defaults::Defaults;
use crate::context::{CallerFiles, Context};
use crate::system::private::{private_folder, write_private};
use crate::ui::output::{Show, replace, time};

/// The arguments for issuing a certificate.
#[derive(Debug, clap::Args)]
pub(crate) struct Issue {
    /// The caller's name: 1 to 64 characters from a-z, 0-9, `-`, `.` and `_`.
    caller: String,
    /// Directory for NAME.pem, endpoint-root.pem, the context NAME.toml and, without `--csr`,
    /// NAME.key. Created with mode 0700.
    #[arg(long, value_name = "FOLDER")]
    out: PathBuf,
    /// The caller's certificate signing request (PKCS#10, PEM). If omitted, a key is generated
    /// locally.
    #[arg(long, value_name = "FILE")]
    csr: Option<PathBuf>,
    /// How long it is valid, such as 12h or 90d; at most 397 days.
    #[arg(long = "ttl", value_name = "DURATION")]
    #[arg(default_value = "30d", value_parser = credentials::certificate_ttl_s)]
    ttl_s: u64,
    /// Make the expiry final. This is the default for a --ttl of up to 7 days.
    #[arg(long)]
    not_renewable: bool,
    /// Let the holder renew the certificate again and again. This is the default for a --ttl of
    /// more than 7 days.
    #[arg(long, conflicts_with = "not_renewable")]
    renewable: bool,
}

impl Issue {
    pub(super) async fn run(self, client: &Client, issuer: &Context) -> anyhow::Result<Issued> {
        let (endpoints, options) = (issuer.effective()?.endpoints, issuer.options());
        private_folder(&self.out)?;
        let file = |ending: &str| self.out.join(format!("{}.{ending}", self.caller));
        let (certificate, root) = (file("pem"), self.out.join("endpoint-root.pem"));
        if certificate.exists() {
            bail!("{} already exists; choose another directory", certificate.display());
        }
        let kept = file("pending.csr");
        let is_repeat = kept.exists();
        let (csr_pem, private_key) = match &self.csr {
            Some(path) => {
                let read = input::text(path);
                (read.with_context(|| format!("cannot read {}", path.display()))?, None)
            }
            // Kept by an earlier run, whose approval is bound to these bytes.
            None if kept.exists() && file("key").exists() => (
                input::text(&kept).with_context(|| format!("cannot read {}", kept.display()))?,
                Some(file("key")),
            ),
            None => {
                let key = PrivateKey::generate().context("cannot generate a key")?;
                let csr = pem::certificate_request(&key.certificate_request()?);
                // The key is on disk before its certificate exists.
                write_private(&file("key"), pem::danger_private_key(&key).as_bytes())?;
                replace(&kept, csr.as_bytes(), 0o600)?;
                (csr, Some(file("key")))
            }
        };
        let request = v1::IssueCallerCertificateRequest {
            caller: self.caller.clone(),
            csr_pem,
            lifetime_s: self.ttl_s,
            // A node of the previous release does not know the default.
            not_renewable: self.not_renewable || !self.renewable && is_final_by_default(self.ttl_s),
            renewable: self.renewable,
            ..Default::default()
        };
        let response = client.issue_caller_certificate(request).await;
        if let (Err(error), Some(key)) = (&response, &private_key)
            && error.approval_id().is_none()
            && !is_repeat
        {
            // A key without a certificate is useless, and would block the next attempt.
            std::fs::remove_file(key).ok();
            std::fs::remove_file(&kept).ok();
        }
        let response = response?;
        write_private(&certificate, response.certificate_chain_pem.as_bytes())?;
        std::fs::remove_file(&kept).ok();
        if !root.exists() {
            write_private(&root, response.endpoint_trust_pem.as_bytes())?;
        }
        let not_after = time(response.not_after_unix_ms);
        let caller = self.caller;
        let files = CallerFiles { folder: self.out, caller: &caller };
        let context = files.write_context(endpoints)?;
        if context.is_none() {
            eprintln!("twinkeep: {} exists and was not changed", files.path("toml").display());
        }
        let defaults =
            Defaults::named(client, issuer.format(), response.default_instance_ids).await;
        let renewable = !response.not_renewable;
        Ok(Issued {
            caller,
            certificate,
            private_key,
            root,
            not_after,
            renewable,
            defaults,
            context,
            options,
        })
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Issued {
    caller: String,
    certificate: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    private_key: Option<PathBuf>,
    root: PathBuf,
    not_after: String,
    renewable: bool,
    #[serde(flatten)]
    defaults: Defaults,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<PathBuf>,
    #[serde(skip)]
    options: String,
}

impl Show for Issued {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "certificate  {}", self.certificate.display())?;
        if let Some(key) = &self.private_key {
            writeln!(out, "private key  {}", key.display())?;
        }
        writeln!(out, "root         {}", self.root.display())?;
        writeln!(out, "valid until  {}", self.not_after)?;
        writeln!(out, "renewable    {}", if self.renewable { "yes" } else { "no" })?;
        self.defaults.table(out)?;
        if let Some(context) = &self.context {
            writeln!(out, "context      {} (use it with --config)", context.display())?;
            if self.private_key.is_none() {
                writeln!(
                    out,
                    "             put the private key beside it, as {}.key",
                    self.caller
                )?;
            }
        }
        writeln!(
            out,
            "\nPermissions come from the roles of {}. To list roles or grant one (ADMIN, \
             OPERATOR, UNSEALER, KEY_ADMIN, KEY_USER or AUDITOR):\n",
            self.caller
        )?;
        writeln!(out, "  twinkeep{} access list", self.options)?;
        let Self { options, caller, .. } = self;
        writeln!(out, "  twinkeep{options} access grant {caller} --role ROLE --instance INSTANCE")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_is_given_by_the_caller_who_issued_the_certificate() {
        let issued = Issued {
            caller: "ann".to_owned(),
            certificate: "ann.pem".into(),
            private_key: None,
            root: "endpoint-root.pem".into(),
            not_after: "2027-01-15T08:00:00Z".to_owned(),
            renewable: true,
            defaults: Defaults::default(),
            context: None,
            options: " --as admin".to_owned(),
        };
        let mut out = Vec::new();
        issued.table(&mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(text.contains("\n  twinkeep --as admin access list\n"), "{text}");
        let grant = "\n  twinkeep --as admin access grant ann --role ROLE --instance INSTANCE\n";
        assert!(text.ends_with(grant), "{text}");
    }
}
