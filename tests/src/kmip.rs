//! A blocking KMIP client, and an agent for it to call.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
};
use twinkeep_kmip::attribute::{Attribute, NAME};
use twinkeep_kmip::message::Version;
use twinkeep_kmip::spec::{AES, ObjectType, Operation, Reason, Tag};
use twinkeep_kmip::ttlv::{Fields, HEADER_BYTES, Item, Value, item_bytes};

use crate::Cluster;
use crate::agent::Agent;

/// Writes a self-signed `NAME.pem` with `NAME.key`, and returns the fingerprint.
pub fn certificate(cluster: &Cluster, name: &str, last_year: i32) -> anyhow::Result<String> {
    let mut parameters = rcgen::CertificateParams::new(["localhost".to_owned()])?;
    parameters.not_after = rcgen::date_time_ymd(last_year, 12, 31);
    let key = rcgen::KeyPair::generate()?;
    let certificate = parameters.self_signed(&key)?;
    fs::write(cluster.path(&format!("{name}.pem")), certificate.pem())?;
    fs::write(cluster.path(&format!("{name}.key")), key.serialize_pem())?;
    cluster.succeeds(&format!("chmod 600 {name}.key"))?;
    Ok(hex::encode(digest(&SHA256, certificate.der())))
}

/// Creates a caller that owns the folder `kmip/NAME`, and returns its `[[kmip.client]]` entry.
pub fn add_client(cluster: &Cluster, name: &str, instance: &str) -> anyhow::Result<String> {
    cluster.succeeds(&format!(
        "twinkeep --as admin access put-policy --caller {name} --instance {instance} --template \
         secret-admin --resource 'secret/kmip/{name}/*'
         twinkeep --as admin access create-token {name} --out {name}.token"
    ))?;
    let fingerprint = certificate(cluster, name, 2100)?;
    Ok(format!(
        "[[kmip.client]]\nname = '{name}'\nfingerprints = ['{fingerprint}']\ntoken-file = \
         '{name}.token'\ninstance = '{instance}'\nfolder = 'kmip/{name}'\n"
    ))
}

/// Starts an agent in a zone. Its own credential is that of `app`, who can read every secret.
pub fn start_agent(cluster: &Cluster, zone: &str, clients: &str) -> anyhow::Result<Agent> {
    if !cluster.path("kmip.pem").exists() {
        certificate(cluster, "kmip", 2100)?;
    }
    let nodes = cluster.data_nodes();
    let nodes: Vec<_> = nodes
        .map(|node| format!("{{ zone = '{}', address = '{}' }}", node.zone, node.client_address))
        .collect();
    let config = format!(
        "[cluster]\nendpoints = [{}]\nzone = '{zone}'\nroot = \
         'callers/endpoint-root.pem'\ncertificate = 'callers/app.pem'\nprivate-key = \
         'callers/app.key'\n[monitoring]\nlisten = '127.0.0.1:0'\n[kmip]\nlisten = \
         '127.0.0.1:0'\ntls-certificate = 'kmip.pem'\ntls-key = 'kmip.key'\n{clients}",
        nodes.join(", ")
    );
    let path = cluster.path(&format!("kmip-{zone}.toml"));
    fs::write(&path, config)?;
    Agent::start(path)
}

/// Returns an Attribute structure.
pub fn attribute(name: &str, value: impl Into<Value>) -> Item {
    Attribute::new(name, value).item()
}

/// Returns a Name attribute.
#[must_use]
pub fn name(text: &str) -> Item {
    attribute(NAME, Fields(&[Tag::NameValue.is(text), Tag::NameType.is(1_u32)]))
}

/// Returns the payload that creates an AES-256 key.
#[must_use]
pub fn new_key(attributes: &[Item]) -> Vec<Item> {
    let usual = [
        attribute("Cryptographic Algorithm", AES),
        attribute("Cryptographic Length", 256),
        attribute("Cryptographic Usage Mask", 12),
    ];
    vec![
        Tag::ObjectType.is(ObjectType::SymmetricKey),
        Tag::TemplateAttribute.with([&usual, attributes].concat()),
    ]
}

/// The payload or the error of each batch item.
pub type Results = Vec<twinkeep_kmip::Result<Vec<Item>>>;

/// A connection to an agent.
#[derive(Debug)]
pub struct Connection {
    /// The version of the next requests, which their responses must have too.
    pub version: Version,
    /// Further fields of their headers.
    pub header: Vec<Item>,
    stream: StreamOwned<ClientConnection, TcpStream>,
}

impl Connection {
    /// Connects as a client, and completes the handshake, which has a time limit.
    pub fn open(cluster: &Cluster, agent: &Agent, client: &str) -> anyhow::Result<Self> {
        let mut opened =
            Self::open_with(cluster, agent, (client, client), &rustls::version::TLS13)?;
        opened.stream.conn.complete_io(&mut opened.stream.sock)?;
        Ok(opened)
    }

    /// Connects with a certificate and a key, which need not match.
    pub fn open_with(
        cluster: &Cluster,
        agent: &Agent,
        (certificate, key): (&str, &str),
        tls: &'static SupportedProtocolVersion,
    ) -> anyhow::Result<Self> {
        let read = |name: &str| CertificateDer::from_pem_file(cluster.path(&format!("{name}.pem")));
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let key = PrivateKeyDer::from_pem_file(cluster.path(&format!("{key}.key")))?;
        let own = CertifiedKey::new(
            vec![read(certificate)?],
            provider.key_provider.load_private_key(key)?,
        );
        let mut roots = RootCertStore::empty();
        roots.add(read("kmip")?)?;
        let config = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[tls])?
            .with_root_certificates(roots)
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        let socket = TcpStream::connect(agent.address("kmip.listen")?)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(Duration::from_secs(120)))?;
        let tls = ClientConnection::new(Arc::new(config), "localhost".try_into()?)?;
        Ok(Self { version: Version(0), header: Vec::new(), stream: StreamOwned::new(tls, socket) })
    }

    /// Sends any bytes, and reads a response.
    pub fn exchange(&mut self, request: &[u8]) -> anyhow::Result<Results> {
        self.stream.write_all(request)?;
        self.receive()
    }

    /// Reads a response.
    pub fn receive(&mut self) -> anyhow::Result<Results> {
        let mut header = [0; HEADER_BYTES];
        self.stream.read_exact(&mut header)?;
        let mut bytes = header.to_vec();
        bytes.resize(item_bytes(header), 0);
        self.stream.read_exact(&mut bytes[HEADER_BYTES..])?;
        let message = [Item::decode(&bytes)?];
        let body: Fields<'_> = Fields(&message).one(Tag::ResponseMessage)?;
        ensure!(body.one::<Fields<'_>>(Tag::ResponseHeader)?.0[0] == self.version.item());
        let mut results = Vec::new();
        for (item, id) in body.all::<Fields<'_>>(Tag::BatchItem)?.into_iter().zip(0_u8..) {
            results.push(if item.one::<u32>(Tag::ResultStatus)? == 0 {
                ensure!(item.one::<&[u8]>(Tag::UniqueBatchItemId)? == [id]);
                Ok(item.one::<Fields<'_>>(Tag::ResponsePayload)?.0.to_vec())
            } else {
                let reason = Reason::of(item.one(Tag::ResultReason)?).context("unknown reason")?;
                Err(reason.error(item.one::<&str>(Tag::ResultMessage)?))
            });
        }
        Ok(results)
    }

    /// Sends a batch, and reads its response.
    pub fn batch(&mut self, items: &[(Operation, Vec<Item>)]) -> anyhow::Result<Results> {
        self.send(items)?;
        self.receive()
    }

    /// Sends a batch.
    pub fn send(&mut self, items: &[(Operation, Vec<Item>)]) -> anyhow::Result<()> {
        let mut header = vec![self.version.item()];
        header.extend(self.header.clone());
        header.push(Tag::BatchCount.is(i32::try_from(items.len())?));
        let mut fields = vec![Tag::RequestHeader.with(header)];
        for ((operation, payload), id) in items.iter().zip(0_u8..) {
            fields.push(Tag::BatchItem.with([
                Tag::Operation.is(*operation),
                Tag::UniqueBatchItemId.is([id].as_slice()),
                Tag::RequestPayload.with(payload.clone()),
            ]));
        }
        Ok(self.stream.write_all(&Tag::RequestMessage.with(fields).encode())?)
    }

    /// Runs one operation. A refusal is a [`twinkeep_kmip::Error`].
    pub fn call(&mut self, operation: Operation, payload: &[Item]) -> anyhow::Result<Vec<Item>> {
        Ok(self.batch(&[(operation, payload.to_vec())])?.pop().context("no result")??)
    }

    /// Runs an operation on an object, and returns the response without the object's id.
    pub fn on(
        &mut self,
        id: &str,
        operation: Operation,
        rest: &[Item],
    ) -> anyhow::Result<Vec<Item>> {
        let id = [Tag::UniqueIdentifier.is(id)];
        let mut response = self.call(operation, &[&id, rest].concat())?;
        ensure!(response.contains(&id[0]), "the response does not name the object");
        response.retain(|field| *field != id[0]);
        Ok(response)
    }

    /// Runs an operation, and returns the ids in its response.
    pub fn ids(&mut self, operation: Operation, payload: &[Item]) -> anyhow::Result<Vec<String>> {
        let response = self.call(operation, payload)?;
        Ok(Fields(&response)
            .all::<&str>(Tag::UniqueIdentifier)?
            .into_iter()
            .map(str::to_owned)
            .collect())
    }

    /// Creates a named key, and returns its id.
    pub fn create(&mut self, text: &str) -> anyhow::Result<String> {
        self.ids(Operation::Create, &new_key(&[name(text)]))?.pop().context("no id")
    }

    /// Locates by name.
    pub fn locate(&mut self, text: &str) -> anyhow::Result<Vec<String>> {
        self.ids(Operation::Locate, &[name(text)])
    }
}
