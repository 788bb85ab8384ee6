//! `twinkeep instance external connect`.

use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_client::{Client, v1};
use twinkeep_files::input;
use twinkeep_xks::ConfigFile;
use zeroize::Zeroizing;

use crate::commands::instance::view::NO_INSTANCE;
use crate::ui::duration;
use crate::ui::exit::Usage;
use crate::ui::output::shown;
use crate::ui::prompt::read_access_key_secret;

/// Test a key manager's XKS proxy and connect the instance to it, or change the connection without
/// downtime.
///
/// Flags override the configuration file, and omitted settings keep their value. Secrets must be
/// given every time.
#[derive(Debug, clap::Args)]
pub(crate) struct Connect {
    /// The instance's id or name.
    instance: String,
    /// The proxy's public domain name, as HOST or HOST:PORT.
    #[arg(long, value_name = "HOST", conflicts_with = "endpoint_service")]
    domain: Option<String>,
    /// An endpoint service instead; see `twinkeep network endpoint-service list`.
    #[arg(long, value_name = "NAME")]
    endpoint_service: Option<String>,
    /// The path of the proxy's API. Default: /kms/xks/v1.
    #[arg(long)]
    path: Option<String>,
    /// SHA-256 fingerprint of the proxy's certificate or of its CA, with or without colons. Repeat
    /// it for up to four.
    #[arg(long = "fingerprint", value_name = "SHA256")]
    fingerprints: Vec<String>,
    /// Remove the fingerprints, and trust every certificate of --proxy-ca.
    #[arg(long, conflicts_with = "fingerprints")]
    no_fingerprints: bool,
    /// The proxy's CA certificates in PEM, if it does not send them. Without fingerprints, all of
    /// them are trusted.
    #[arg(long, value_name = "FILE")]
    proxy_ca: Option<PathBuf>,
    /// The id of the proxy's AccessKey.
    #[arg(long, value_name = "ID")]
    access_key_id: Option<String>,
    /// File with the AccessKey's secret on its first line. Otherwise it is prompted for or read
    /// from standard input.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// The proxy's configuration file in JSON, with the path and the AccessKey.
    #[arg(long, value_name = "FILE")]
    proxy_config: Option<PathBuf>,
    /// A certificate chain in PEM for mutual TLS.
    #[arg(long, value_name = "FILE", requires = "client_key")]
    client_certificate: Option<PathBuf>,
    /// That certificate's private key in PEM.
    #[arg(long, value_name = "FILE")]
    client_key: Option<PathBuf>,
    /// Stop using mutual TLS.
    #[arg(long, conflicts_with_all = ["client_certificate", "client_key"])]
    no_client_certificate: bool,
    /// Longest wait for one endpoint, from 10ms to 10s. Default: 250ms.
    #[arg(long = "proxy-timeout", value_name = "DURATION")]
    #[arg(value_parser = duration::millis(10..=10_000))]
    proxy_timeout_ms: Option<u32>,
    /// Stop using the stored endpoint or path, if this is another one.
    #[arg(long)]
    replace: bool,
}

fn read(path: Option<PathBuf>) -> anyhow::Result<Option<Zeroizing<String>>> {
    let read = |path: PathBuf| {
        input::secret(&path).with_context(|| format!("cannot read {}", shown(&path)))
    };
    path.map(read).transpose()
}

fn usage(text: impl Into<String>) -> anyhow::Error {
    Usage(text.into()).into()
}

impl Connect {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<v1::ConnectExternalResponse> {
        let file = read(self.proxy_config)?.map(|text| ConfigFile::parse(&text)).transpose();
        let file = file
            .map_err(|problem| usage(format!("--proxy-config: {problem}")))?
            .unwrap_or_default();
        let before = super::describe(client, &self.instance).await?;
        let old = before.proxy.unwrap_or_default();
        let old_route = (old.endpoint.clone(), old.endpoint_service.clone(), old.path.clone());
        let (endpoint, endpoint_service) =
            match (self.endpoint_service, self.domain.or(file.endpoint)) {
                (Some(service), _) => (String::new(), service),
                (None, Some(domain)) => (domain, String::new()),
                (None, None) => (old.endpoint, old.endpoint_service),
            };
        let (ca, certificate, key) =
            (read(self.proxy_ca)?, read(self.client_certificate)?, read(self.client_key)?);
        let fingerprints =
            [self.fingerprints, file.fingerprints].into_iter().find(|given| !given.is_empty());
        let proxy = v1::ExternalProxy {
            endpoint,
            endpoint_service,
            path: self.path.or(file.path).unwrap_or(old.path),
            fingerprints: if self.no_fingerprints {
                Vec::new()
            } else {
                fingerprints.unwrap_or(old.fingerprints)
            },
            ca_certificate_pem: ca.map_or(old.ca_certificate_pem, |pem| pem.to_string()),
            access_key_id: self.access_key_id.or(file.access_key_id).unwrap_or(old.access_key_id),
            client_certificate_pem: match certificate {
                _ if self.no_client_certificate => String::new(),
                given => given.map_or(old.client_certificate_pem, |pem| pem.to_string()),
            },
            timeout_ms: self.proxy_timeout_ms.unwrap_or(old.timeout_ms),
        };
        // Before the prompt for the secret.
        for (is_missing, remedy) in [
            (
                proxy.endpoint.is_empty() && proxy.endpoint_service.is_empty(),
                "give --domain or --endpoint-service",
            ),
            (
                proxy.fingerprints.is_empty() && proxy.ca_certificate_pem.is_empty(),
                "give --fingerprint or --proxy-ca",
            ),
            (proxy.access_key_id.is_empty(), "give --access-key-id or --proxy-config"),
            (
                !proxy.client_certificate_pem.is_empty() && key.is_none(),
                "the connection uses mutual TLS; give --client-key again, or \
                 --no-client-certificate",
            ),
        ] {
            if is_missing {
                return Err(usage(remedy));
            }
        }
        let secret = match file.secret.filter(|_| self.secret_file.is_none()) {
            Some(secret) => secret,
            None => read_access_key_secret(self.secret_file, &proxy.access_key_id)?,
        };
        // Everything else is removed only by a flag that names it.
        let route = (proxy.endpoint.clone(), proxy.endpoint_service.clone(), proxy.path.clone());
        let request = v1::ConnectExternalRequest {
            replace: self.replace || route == old_route,
            instance_id: before.instance.context(NO_INSTANCE)?.instance_id,
            proxy: Some(proxy),
            secret_access_key: secret.trim().to_owned(),
            client_key_pem: key.map(|pem| pem.to_string()).unwrap_or_default(),
            min_state_index: 0,
        };
        Ok(client.connect_external(request).await?)
    }
}
