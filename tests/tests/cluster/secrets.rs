//! The witness, the nodes' files and the memory of a sealed data node contain no secret. The tests
//! search for raw, hex and base64 forms, with logging at its most verbose.
//!
//! The positive control is a marker in the description of two keys. The same search must find it
//! wherever the cluster stores descriptions.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Write as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use aho_corasick::AhoCorasick;
use anyhow::{Context, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use twinkeep_client::{Client, v1};
use twinkeep_core::id::{ClusterId, NodeId};
use twinkeep_core::record::{Record as _, RecordKind, SealedRecord};
use twinkeep_envelope::OpenKey;
use twinkeep_files::text::from_toml;
use twinkeep_keyring::recovery::Identity;
use twinkeep_keyring::{Bundle, CaName, Keyring};
use twinkeep_storage::StateDb;
use twinkeep_sysmem::Arena;
use twinkeep_tests::prometheus::get;
use twinkeep_tests::{Cluster, Node};

/// The size of one read.
const WINDOW: usize = 4 << 20;
/// The overlap of adjacent windows; longer than any pattern.
const OVERLAP: usize = 1024;

/// A secret and its encodings.
struct Canary {
    name: &'static str,
    patterns: Vec<Vec<u8>>,
}

/// Searches for all encodings of several secrets in one pass.
struct Search {
    patterns: AhoCorasick,
    /// The name of each pattern's secret.
    names: Vec<&'static str>,
}

impl Search {
    fn of(canaries: &[Canary]) -> anyhow::Result<Self> {
        let all = || canaries.iter().flat_map(|canary| &canary.patterns);
        let name = |canary: &Canary| vec![canary.name; canary.patterns.len()];
        Ok(Self {
            patterns: AhoCorasick::new(all())?,
            names: canaries.iter().flat_map(name).collect(),
        })
    }

    fn leaks(&self, bytes: &[u8], place: &str) -> Vec<Leak> {
        let found = self.patterns.find_iter(bytes);
        let names: BTreeSet<_> = found.map(|found| self.names[found.pattern()]).collect();
        names.into_iter().map(|name| (name, place.to_owned())).collect()
    }
}

impl Canary {
    fn new(name: &'static str, secret: &[u8]) -> Self {
        // Base64 of a substring depends on its alignment: use all three, without the characters at
        // the ends that vary.
        let shifted = (0..3).map(|shift| {
            let text = STANDARD.encode([&vec![0; shift], secret].concat());
            text.as_bytes()[4..text.len() - 4].to_vec()
        });
        let hex = hex::encode(secret);
        let plain = [secret.to_vec(), hex.clone().into_bytes(), hex.to_uppercase().into_bytes()];
        Self { name, patterns: plain.into_iter().chain(shifted).collect() }
    }
}

/// The kinds of files in a node's directory.
const SINKS: [(&str, &str); 5] = [
    ("logs and traces", "messages.log"),
    ("audit", "data/audit"),
    ("RocksDB state", "data/state"),
    ("Raft log", "data/log"),
    ("snapshots", "data/snapshots"),
];

/// Returns the kind of a node's file.
fn sink(folder: &Path, path: &Path) -> &'static str {
    let inside = path.strip_prefix(folder).unwrap_or(path);
    let found = SINKS.iter().find(|(_, place)| inside.starts_with(place));
    found.map_or("another file", |(name, _)| name)
}

/// A canary that was found, and where.
type Leak = (&'static str, String);

/// Searches a file.
fn leaks_in_file(path: &Path, search: &Search, place: &str) -> anyhow::Result<Vec<Leak>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(search.leaks(&bytes, place)),
        // RocksDB deletes files after compaction; their content is then in other files.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error).with_context(|| format!("{}", path.display())),
    }
}

fn files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_dir() => all.extend(files(&entry.path())?),
            kind if kind.is_file() => all.push(entry.path()),
            _ => {}
        }
    }
    Ok(all)
}

/// Searches all files in a node's directory.
fn leaks_on_disk(folder: &Path, search: &Search) -> anyhow::Result<Vec<Leak>> {
    let mut found = Vec::new();
    for path in files(folder)? {
        found.extend(leaks_in_file(&path, search, sink(folder, &path))?);
    }
    Ok(found)
}

/// Searches the memory of a process. Needs root, because the processes deny access to their own
/// user.
fn leaks_in_memory(pid: i32, search: &Search) -> anyhow::Result<Vec<Leak>> {
    let memory = File::open(format!("/proc/{pid}/mem"))?;
    let maps = BufReader::new(File::open(format!("/proc/{pid}/maps"))?);
    let mut found = Vec::new();
    let mut window = vec![0; WINDOW];
    for line in maps.lines() {
        let line = line?;
        let Some((range, rest)) = line.split_once(' ') else { continue };
        let (start, end) = range.split_once('-').context("a map without a range")?;
        let (mut at, end) = (u64::from_str_radix(start, 16)?, u64::from_str_radix(end, 16)?);
        if !rest.starts_with("rw") {
            continue;
        }
        while at < end {
            let len = usize::try_from(end - at)?.min(WINDOW);
            // Memory that root cannot read this way also appears in no core dump or swap file.
            let Ok(read) = memory.read_at(&mut window[..len], at) else { break };
            found.extend(search.leaks(&window[..read], &format!("memory {range}")));
            // Adjacent windows overlap. After a short read, continue with the memory that follows.
            at += if read == WINDOW { (WINDOW - OVERLAP) as u64 } else { read.max(1) as u64 };
        }
    }
    Ok(found)
}

pub(crate) fn root_key(cluster: &Cluster) -> anyhow::Result<OpenKey> {
    let bundle = std::fs::read_to_string(cluster.path("callers").join("recovery-bundle"))?;
    let identity = |name: &str| {
        let text = std::fs::read_to_string(cluster.path(name))?;
        Identity::parse(text.trim()).context("no operator's key")
    };
    let identities = [identity("operator-1.age")?, identity("operator-2.age")?];
    Ok(Bundle::parse(&bundle)?.recover(&identities)?)
}

/// Opens the stored keys of a stopped node with the recovery bundle, as an auditor would.
fn stored_secrets(cluster: &Cluster, node: &Node) -> anyhow::Result<Vec<Canary>> {
    #[derive(serde::Deserialize)]
    struct Identity {
        cluster: String,
        node: u64,
    }
    let text = std::fs::read_to_string(cluster.data(node).join("identity.toml"))?;
    let own: Identity = from_toml(&text)?;
    let own = twinkeep_storage::Identity {
        cluster: own.cluster.parse::<ClusterId>()?,
        node: NodeId::new(own.node)?,
    };
    let state = StateDb::open(&cluster.data(node).join("state"), own)?.latest();
    let arena = Arena::new(Keyring::SLOTS)?;
    let keyring = Keyring::open_with_root(&state, root_key(cluster)?, arena)?;
    let mut secrets = Vec::new();
    let prefix = SealedRecord::kind_prefix(RecordKind::KeyMaterial);
    for record in SealedRecord::list(&state, &prefix, &prefix, 1000)? {
        let material = keyring.open_material(&state, &record)?;
        secrets.push(Canary::new("key material", private_bytes(material.danger_expose())));
    }
    ensure!(secrets.len() > 60, "only {} key versions are stored", secrets.len());
    for name in CaName::ALL {
        let key = keyring.open_ca_key(&state, name, 0)?.context("a CA has no key")?;
        secrets.push(Canary::new("authority key", private_bytes(key.danger_expose())));
    }
    Ok(secrets)
}

/// Returns the secret bytes of a key. A PKCS#8 document holds them after an OCTET STRING header,
/// among bytes that all such documents share.
fn private_bytes(key: &[u8]) -> &[u8] {
    let scalar = key.windows(2).position(|pair| pair == [0x04, 0x20]).map(|at| &key[at + 2..]);
    scalar.filter(|rest| key.len() > 32 && rest.len() >= 32).map_or(key, |rest| &rest[..32])
}

/// Starts a cluster that logs everything. Each heartbeat is then logged too, so the timers are the
/// slower ones.
async fn start_verbose(arguments: &[&str]) -> anyhow::Result<Cluster> {
    Cluster::start_with(
        &[&["--log-filter", "trace", "--timing-profile", "wide-area"], arguments].concat(),
    )
    .await
}

fn described(cluster: &Cluster, description: &str) -> anyhow::Result<v1::CreateKeyRequest> {
    Ok(v1::CreateKeyRequest { description: description.to_owned(), ..cluster.new_key()? })
}

/// An imported key is the only one whose bytes a test can know. Agents are not searched: SoftHSM
/// computes inside them.
#[tokio::test(flavor = "multi_thread")]
async fn slow_no_byte_of_a_hardware_key_is_on_any_node() -> anyhow::Result<()> {
    if !can_read_node_memory() {
        return Ok(());
    }
    let cluster = start_verbose(&["--backend", "hsm"]).await?;
    let material = b"32 bytes that only the HSM holds";
    std::fs::write(cluster.path("material"), material)?;
    let imported = cluster.twinkeep(&["key", "import", "material"])?;
    let key_id = imported.split_whitespace().nth(1).context("no key")?;
    cluster.until_caught_up().await?;
    for node in cluster.data_nodes() {
        use_in_clear(&cluster.client_at("app", node)?, key_id, &Bytes::from("text")).await?;
    }
    let search = |secret: &[u8]| Search::of(&[Canary::new("canary", secret)]);
    let (key, password) =
        (search(material)?, search(&std::fs::read(cluster.path("hsm/password"))?)?);
    let (attempt, mut attempts) = (search(b"HsmUnwrapKey")?, 0);
    for node in cluster.nodes() {
        let (folder, pid) = (cluster.path(&node.name), process_id(&cluster, node)?);
        let leaks = [
            leaks_on_disk(&folder, &key)?,
            leaks_in_memory(pid, &key)?,
            leaks_on_disk(&folder, &password)?,
        ]
        .concat();
        ensure!(leaks.is_empty(), "{}: {leaks:?}", node.name);
        // Positive control.
        ensure!(leaks_in_memory(pid, &password)?.is_empty() == node.witness);
        attempts += leaks_on_disk(&folder, &attempt)?.len();
    }
    ensure!(attempts > 0, "no audit log records the attempt");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn access_key_secret_is_in_no_file_and_leaves_a_sealed_node() -> anyhow::Result<()> {
    if !can_read_node_memory() {
        return Ok(());
    }
    let cluster =
        start_verbose(&["--topology", "1+1+1", "--backend", "external", "--snapshot-every", "20"])
            .await?;
    let search = Search::of(&[Canary::new(
        "AccessKey secret",
        &std::fs::read(cluster.path("callers/xks.secret"))?,
    )])?;
    for node in cluster.data_nodes() {
        use_in_clear(&cluster.client_at("app", node)?, &cluster.first_key()?, &Bytes::from("text"))
            .await?;
    }
    cluster.succeeds(
        "twinkeep instance external status external >status; twinkeep access list-access-keys \
         >>status",
    )?;
    ensure!(leaks_in_file(&cluster.path("status"), &search, "output")?.is_empty());
    for node in cluster.nodes() {
        let leaks = [
            leaks_on_disk(&cluster.path(&node.name), &search)?,
            search.leaks(get(node.metrics_address, "/metrics")?.as_bytes(), "metrics"),
        ]
        .concat();
        ensure!(leaks.is_empty(), "{}: {leaks:?}", node.name);
        // Positive control.
        ensure!(leaks_in_memory(process_id(&cluster, node)?, &search)?.is_empty() == node.witness);
    }
    let node = cluster.node("b1")?;
    cluster.client_at("admin", node)?.seal(v1::SealRequest::default()).await?;
    twinkeep_tests::eventually(|| {
        let leaks = leaks_in_memory(process_id(&cluster, node)?, &search)?;
        ensure!(leaks.is_empty(), "in the sealed node: {leaks:?}");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_value_or_token_is_in_any_file_or_on_the_witness() -> anyhow::Result<()> {
    if !can_read_node_memory() {
        return Ok(());
    }
    let cluster = start_verbose(&["--topology", "1+1+1", "--snapshot-every", "10"]).await?;
    let (value, marker) = ("canary-value-5d1c8e7a90b3f246", "marker-4b8e02d96f7a1c53");
    let https = cluster.node("b1")?.https_address.context("no HTTPS address")?;
    cluster.succeeds(&format!(
        r#"twinkeep --as admin access create-token app -o token >output
           export TWINKEEP_TOKEN_FILE=token TWINKEEP_LOG=trace; exec >>output 2>&1
           printf {value} | twinkeep secret create db --description {marker}
           for _ in $(seq 12); do
               printf {value} | twinkeep secret put db; twinkeep secret get db >/dev/null
           done
           printf {value} | twinkeep secret put db --if-version v1 || true
           twinkeep secret describe db; twinkeep secret list
           twinkeep access list-tokens; twinkeep access whoami
           for token in $(cat token) $(cat token)0; do
               echo "Authorization: Bearer $token" |
                   curl -sS --noproxy '*' --cacert callers/endpoint-root.pem -H @- \
                   --json '{{"name":"db"}}' https://{https}/v1/GetSecretValue >/dev/null
           done"#
    ))?;
    cluster.until_caught_up().await?;
    let token = std::fs::read_to_string(cluster.path("token"))?;
    let random = &token.trim()[token.trim().len() - 64..];
    let search = Search::of(&[
        Canary::new("value", value.as_bytes()),
        Canary::new("token", random.as_bytes()),
        Canary::new("token", &hex::decode(random)?),
    ])?;
    let control = Search::of(&[Canary::new("marker", marker.as_bytes())])?;
    ensure!(leaks_in_file(&cluster.path("output"), &search, "output")?.is_empty());
    for node in cluster.nodes() {
        let mut leaks = [
            leaks_on_disk(&cluster.path(&node.name), &search)?,
            search.leaks(get(node.metrics_address, "/metrics")?.as_bytes(), "metrics"),
        ]
        .concat();
        if node.witness {
            leaks.extend(leaks_in_memory(process_id(&cluster, node)?, &search)?);
        }
        ensure!(leaks.is_empty(), "{}: {leaks:?}", node.name);
        ensure!(
            !leaks_on_disk(&cluster.path(&node.name), &control)?.is_empty(),
            "the search misses the marker on {}",
            node.name
        );
    }
    Ok(())
}

/// Nodes deny their own user access to their memory.
fn can_read_node_memory() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        println!("skipped: searching the memory of nodes needs root");
    }
    is_root
}

fn process_id(cluster: &Cluster, node: &Node) -> anyhow::Result<i32> {
    let pid = cluster.pid(node).with_context(|| format!("{} does not run", node.name))?;
    Ok(pid.as_raw_nonzero().get())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_on_disk_in_the_witness_or_in_a_sealed_node() -> anyhow::Result<()> {
    if !can_read_node_memory() {
        return Ok(());
    }
    let cluster = start_verbose(&["--topology", "1+1+1", "--snapshot-every", "20"]).await?;
    let app = cluster.client("app")?;
    let marker = b"marker-4b8e02d96f7a1c53";
    let text = std::str::from_utf8(marker)?;
    app.create_key(described(&cluster, text)?).await?;
    let plaintext = Bytes::from_static(b"canary-plaintext-7f3c9a1e5b2d8046");
    // Enough writes that every node has built or fetched snapshots.
    for _ in 0..60 {
        app.create_key(cluster.new_key()?).await?;
    }
    let signing = v1::CreateKeyRequest {
        spec: v1::KeySpec::EcP256.into(),
        usage: v1::KeyUsage::SignVerify.into(),
        ..cluster.new_key()?
    };
    app.create_key(signing).await?;
    app.create_key(described(&cluster, text)?).await?;

    // a1 initialized the cluster, so `init` has sent it the passphrase. It uses every key and
    // handles secret payloads, and then its clients disconnect.
    let (a1, b1) = (cluster.node("a1")?, cluster.node("b1")?);
    let at_a1 = cluster.client_at("app", a1)?;
    use_every_key(&at_a1, &cluster.new_key()?).await?;
    let data_key = use_in_clear(&at_a1, &cluster.first_key()?, &plaintext).await?;
    drop((at_a1, app));

    // Read the secrets from a stopped node; every node stores the same ones.
    cluster.until_caught_up().await?;
    cluster.kill([b1])?;
    let mut secrets = stored_secrets(&cluster, b1)?;
    secrets.push(Canary::new("root key", root_key(&cluster)?.danger_expose()));
    secrets.push(Canary::new("passphrase", &std::fs::read(cluster.path("passphrase"))?));
    secrets.push(Canary::new("plaintext", &plaintext));
    secrets.push(Canary::new("data key", &data_key));

    let search = Search::of(&secrets)?;
    for node in cluster.nodes() {
        let found = leaks_on_disk(&cluster.path(&node.name), &search)?;
        ensure!(found.is_empty(), "on {}: {found:?}", node.name);
    }
    for node in cluster.nodes().iter().filter(|node| cluster.pid(node).is_some()) {
        let shown = get(node.metrics_address, "/metrics")?;
        ensure!(shown.contains("\ntwinkeep_"), "{} shows no metrics", node.name);
        let found = search.leaks(shown.as_bytes(), "metrics");
        ensure!(found.is_empty(), "of {}: {found:?}", node.name);
    }
    let witness = cluster.node("w")?;
    let found = leaks_in_memory(process_id(&cluster, witness)?, &search)?;
    ensure!(found.is_empty(), "in the witness: {found:?}");
    let pid = process_id(&cluster, a1)?;
    let found = leaks_in_memory(pid, &search)?;
    ensure!(found.iter().any(|(name, _)| *name == "key material"), "keys in use are not found");
    let admin = cluster.client_at("admin", a1)?;
    admin.seal(v1::SealRequest::default()).await?;
    let found = leaks_in_memory(pid, &search)?;
    ensure!(found.is_empty(), "in the sealed node: {found:?}");

    let marker = Canary::new("marker", marker);
    expect_stored(&cluster, witness, &marker)?;
    expect_stored(&cluster, a1, &marker)?;
    println!("{} secrets were searched for on {} nodes", secrets.len(), cluster.nodes().len());
    Ok(())
}

/// Has a node create one more key, and load all existing keys.
async fn use_every_key(client: &Client, new_key: &v1::CreateKeyRequest) -> anyhow::Result<()> {
    client.create_key(new_key.clone()).await?;
    let list = v1::ListKeysRequest { page_size: 1000, ..v1::ListKeysRequest::default() };
    for key in client.list_keys(list).await?.keys {
        if key.spec() == v1::KeySpec::EcP256 {
            let request = v1::SignRequest {
                key_id: key.key_id,
                message: Bytes::from_static(b"x"),
                ..v1::SignRequest::default()
            };
            client.sign(request).await?;
        } else {
            let request = v1::EncryptRequest {
                key_id: key.key_id,
                plaintext: Bytes::from_static(b"x"),
                ..v1::EncryptRequest::default()
            };
            client.encrypt(request).await?;
        }
    }
    Ok(())
}

/// Sends a plaintext to a node, gets it back, and gets a data key.
async fn use_in_clear(client: &Client, key_id: &str, plaintext: &Bytes) -> anyhow::Result<Bytes> {
    let encrypt = v1::EncryptRequest {
        key_id: key_id.to_owned(),
        plaintext: plaintext.clone(),
        ..v1::EncryptRequest::default()
    };
    let ciphertext = client.encrypt(encrypt).await?.ciphertext;
    client.decrypt(v1::DecryptRequest { ciphertext, ..v1::DecryptRequest::default() }).await?;
    let key_id = key_id.to_owned();
    let request = v1::GenerateDataKeyRequest { key_id, ..v1::GenerateDataKeyRequest::default() };
    Ok(client.generate_data_key(request).await?.plaintext)
}

/// The positive control: the same search finds the marker on disk and in memory, and a planted
/// canary in the files that store no descriptions.
fn expect_stored(cluster: &Cluster, node: &Node, marker: &Canary) -> anyhow::Result<()> {
    let (folder, search) = (cluster.path(&node.name), Search::of(std::slice::from_ref(marker))?);
    let mut seen: BTreeSet<_> =
        leaks_on_disk(&folder, &search)?.into_iter().map(|(_, place)| place).collect();
    for stored in ["RocksDB state", "Raft log", "snapshots"] {
        ensure!(seen.contains(stored), "on {} the marker is not found in: {stored}", node.name);
    }
    if !node.witness {
        plant(&folder.join("data/audit/planted"), marker, &mut seen)?;
    }
    plant(&folder.join("messages.log"), marker, &mut seen)?;
    let missing: Vec<_> = SINKS
        .iter()
        .filter(|(name, place)| folder.join(place).exists() && !seen.contains(*name))
        .collect();
    ensure!(missing.is_empty(), "on {} nothing was planted in {missing:?}", node.name);
    let found = leaks_in_memory(process_id(cluster, node)?, &search)?;
    ensure!(!found.is_empty(), "the marker is not found in the memory of {}", node.name);
    Ok(())
}

/// Appends each encoding of a canary to a file, and checks that the search finds it.
fn plant(file: &Path, canary: &Canary, seen: &mut BTreeSet<String>) -> anyhow::Result<()> {
    let folder = file.ancestors().find(|folder| folder.join("messages.log").exists());
    let folder = folder.context("the file is in no node's directory")?;
    for pattern in &canary.patterns {
        let form = Canary { name: canary.name, patterns: vec![pattern.clone()] };
        // Appended, because the node keeps writing to its log.
        File::options().create(true).append(true).open(file)?.write_all(pattern)?;
        let found = leaks_in_file(file, &Search::of(&[form])?, sink(folder, file))?;
        ensure!(!found.is_empty(), "what was planted in {} is not found", file.display());
        seen.extend(found.into_iter().map(|(_, place)| place));
    }
    Ok(())
}
