//! After `rotate-root --compromised`, the old root key and a removed node's disk are worth nothing
//! more than the data that they already held. Each claim is first shown to fail before the switch.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::runtime::Handle;
use tokio::task::block_in_place;
use twinkeep_client::{Client, Error, v1};
use twinkeep_core::access_key::AccessKey;
use twinkeep_core::id::{Epoch, Incarnation, NodeId};
use twinkeep_core::outcome::{Outcome, Refusal};
use twinkeep_core::record::{ClusterRecord, Record as _, RecordKind, SealedRecord};
use twinkeep_core::root::{RootState, Staged};
use twinkeep_core::secret::{Secret, Value};
use twinkeep_envelope::{Context, OpenKey, ciphertext};
use twinkeep_keyring::auto_unseal::Ticket;
use twinkeep_keyring::{CaName, CommandVerifier, Keyring};
use twinkeep_pki::{Authority, Callers, PrivateKey, Validity, pem};
use twinkeep_raft::codec::decode_entry;
use twinkeep_raft::types::Payload;
use twinkeep_state::apply::{Trust, apply_entry};
use twinkeep_state::command::{Batch, Command, Proposal, SignedBatch};
use twinkeep_storage::{Identity, LogDb, SnapshotStore, StateDb};
use twinkeep_sysmem::Arena;
use twinkeep_tests::ceremony::{Ceremony, WAITING};
use twinkeep_tests::{Cluster, Node, eventually, in_private_network, prometheus, unix_ms};

use crate::auto_unseal::refusal;
use crate::secrets::root_key;

const ALICE: &str = "twinkeep --config recovery/alice.toml";
const NEW_APP: &str = "twinkeep --config app2/app.toml";
/// Long enough that a busy machine does not make a client reconnect.
const KEEP_ALIVE: Duration = Duration::from_secs(120);

/// The old root key's keyring, and the state on the stolen disk.
struct Stolen {
    keyring: Keyring,
    state: StateDb,
}

impl Stolen {
    fn from_disk(cluster: &Cluster, node: &Node) -> anyhow::Result<Self> {
        let state = state_of(cluster, node)?;
        let arena = Arena::new(Keyring::SLOTS)?;
        let keyring = Keyring::open_with_root(&state.latest(), root_key(cluster)?, arena)?;
        Ok(Self { keyring, state })
    }

    /// Re-wrapping decrypts a record of any kind below the epoch keys.
    fn opens(&self, record: &SealedRecord) -> bool {
        self.keyring.rewrap(&self.state.latest(), record).is_ok()
    }

    /// Returns each secret version of a state whose data key a stolen key version decrypts.
    fn readable_secrets(&self, state: &StateDb) -> anyhow::Result<Vec<String>> {
        let (stolen, state) = (self.state.latest(), state.latest());
        let prefix = SealedRecord::kind_prefix(RecordKind::KeyMaterial);
        let mut keys = Vec::new();
        for record in SealedRecord::list(&stolen, &prefix, &[], usize::MAX)? {
            let material = self.keyring.open_material(&stolen, &record)?;
            keys.extend(OpenKey::from_slice(material.danger_expose()));
        }
        let mut readable = Vec::new();
        for secret in Secret::list(&state, Secret::PREFIX, &[], usize::MAX)? {
            for version in &secret.versions {
                let value = Value::load(&state, &version.value)?.context("a value is missing")?;
                let binding = Value::binding(secret.instance, &secret.name, value.id);
                let (context, wrapped) = (Context::of_secret(&binding), value.data_key.as_bytes());
                if keys.iter().any(|key| ciphertext::open(key, &context, wrapped).is_ok()) {
                    readable.push(format!("{} {}", secret.name, version.id));
                }
            }
        }
        Ok(readable)
    }

    /// Tells whether `apply` takes a batch that claims to be from node 1 in an epoch. Nothing is
    /// committed.
    fn signs_for(&self, state: &StateDb, epoch: Epoch) -> anyhow::Result<bool> {
        let command = Command::Clock { unix_ms: 0 };
        let commands = vec![Proposal::new(None, command)];
        let batch = Batch { not_after_ms: unix_ms() + Batch::TTL_MS, commands };
        let signed = self.keyring.sign_batch(Incarnation::FIRST, NodeId::FIRST, &batch);
        let payload = SignedBatch { epoch, ..signed }.to_bytes();
        let (cluster, genesis_key) = (self.keyring.cluster(), self.keyring.command_key().public);
        let trust = Trust { cluster, genesis_key };
        let outcomes =
            apply_entry(&mut state.begin(), 1 << 30, &payload, &trust, &CommandVerifier)?;
        Ok(outcomes != [Outcome::Refused(Refusal::Unsigned)])
    }

    /// Checks a state from after the switch, and returns its records that the old root key opens.
    /// Before the retirement there may be some, but only those that the stolen disk has too.
    fn gains_nothing_from(
        &self,
        cluster: &Cluster,
        state: &StateDb,
    ) -> anyhow::Result<Vec<SealedRecord>> {
        let arena = Arena::new(Keyring::SLOTS)?;
        let unsealed = Keyring::open_with_root(&state.latest(), root_key(cluster)?, arena);
        ensure!(unsealed.is_err(), "the old root key unseals it");
        let known = SealedRecord::all(&self.state.latest())?;
        let mut opened = SealedRecord::all(&state.latest())?;
        opened.retain(|record| self.opens(record));
        let gained = opened.iter().find(|record| !known.contains(record));
        ensure!(gained.is_none(), "the old root key opens {gained:?}");
        let readable = self.readable_secrets(state)?;
        ensure!(readable == ["db v1"], "the old root key reads {readable:?}");
        for epoch in [Epoch::FIRST, Epoch::new(2)?] {
            ensure!(!self.signs_for(state, epoch)?, "it applies a batch of epoch {epoch}");
        }
        for key in AccessKey::stored(&self.state.latest())? {
            let now = AccessKey::load(&state.latest(), &key.id)?.context("no AccessKey")?;
            let secret = SealedRecord::load(&state.latest(), &AccessKey::secret_id(&key.id))?;
            ensure!(now.revoked_ms.is_some() && secret.is_none(), "it accepts {}", key.id);
        }
        Ok(opened)
    }

    /// Checks the state, the log and the snapshots of a stopped node.
    fn gains_nothing_from_disk(&self, cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
        let state = state_of(cluster, node)?;
        let opened = self.gains_nothing_from(cluster, &state).context("the state")?;
        ensure!(opened.is_empty(), "the old root key opens {opened:?}");
        ensure!(has_later_secrets(&state)?, "the state lacks the later secrets");

        // The log is purged only through the retirement, and these were written after it.
        let logged = later_records_in_log(cluster, node)?;
        for kind in [RecordKind::KeyMaterial, RecordKind::CallerSecret] {
            ensure!(logged.iter().any(|record| record.kind == kind), "the log has no {kind:?}");
        }
        let opened = logged.iter().find(|record| self.opens(record));
        ensure!(opened.is_none(), "the old root key opens {opened:?} in the log");

        let (switch, _) = RootState::current(&state.latest())?.switch.context("no switch")?;
        let snapshots = snapshots_since(cluster, node, switch)?;
        for snapshot in &snapshots {
            self.gains_nothing_from(cluster, snapshot).context("a snapshot")?;
        }
        let newest = snapshots.last().context("no snapshot covers the switch")?;
        ensure!(node.witness || has_later_secrets(newest)?, "no snapshot has the later secrets");
        Ok(())
    }

    /// Issues an unrecorded certificate for `admin` with the stolen CA key, as `callers/forged.*`.
    fn issue_admin_certificate(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let state = self.state.latest();
        let record = ClusterRecord::load(&state, &())?.context("no cluster record")?;
        let ca_key = self.keyring.open_ca_key(&state, CaName::Callers, 0)?.context("no CA key")?;
        let ca = Authority::<Callers>::load(
            record.id,
            record.roots.caller.into(),
            ca_key.danger_expose(),
        )?;
        let key = PrivateKey::generate()?;
        let validity = Validity::starting(unix_ms() / 1000, Duration::from_secs(3600));
        let certificate = ca.issue_caller(&key.public_key(), "admin".parse()?, validity)?;
        fs::write(cluster.path("callers/forged.pem"), pem::certificates(&[certificate]))?;
        fs::write(cluster.path("callers/forged.key"), pem::danger_private_key(&key).as_bytes())?;
        cluster.succeeds("chmod 600 callers/forged.key").map(drop)
    }
}

fn identity_of(cluster: &Cluster, node: &Node) -> anyhow::Result<Identity> {
    let text = fs::read_to_string(cluster.data(node).join("identity.toml"))?;
    let file: toml::Table = twinkeep_files::text::from_toml(&text)?;
    let id = file["node"].as_integer().context("no node id")?;
    Ok(Identity {
        cluster: file["cluster"].as_str().context("no cluster id")?.parse()?,
        node: NodeId::new(id.try_into()?)?,
    })
}

/// Opens the state of a stopped node.
fn state_of(cluster: &Cluster, node: &Node) -> anyhow::Result<StateDb> {
    Ok(StateDb::open(&cluster.data(node).join("state"), identity_of(cluster, node)?)?)
}

/// Opens the snapshots of a stopped node that cover a log index, oldest first.
fn snapshots_since(cluster: &Cluster, node: &Node, index: u64) -> anyhow::Result<Vec<StateDb>> {
    let identity = identity_of(cluster, node)?;
    let store = SnapshotStore::open(&cluster.data(node).join("snapshots"), identity.cluster)?;
    let mut states = Vec::new();
    for snapshot in store.kept().iter().filter(|kept| kept.manifest().index() >= index) {
        let folder = cluster.path(&format!("{}-snapshot-{}", node.name, states.len()));
        let state = StateDb::open(&folder, identity)?;
        state.install(snapshot, |_, _, _| anyhow::Ok(()))?;
        states.push(state);
    }
    Ok(states)
}

fn has_later_secrets(state: &StateDb) -> anyhow::Result<bool> {
    Ok(Secret::list(&state.latest(), Secret::PREFIX, &[], usize::MAX)?.len() == 3)
}

/// Waits until each node has applied what any of them has. The witness shows that only as a metric.
fn until_applied(nodes: &[&Node]) -> anyhow::Result<()> {
    let applied = |node: &Node| -> anyhow::Result<u64> {
        let page = prometheus::get(node.metrics_address, "/metrics")?;
        let index = page.lines().find_map(|line| line.strip_prefix("twinkeep_raft_applied_index "));
        Ok(index.with_context(|| format!("{} is still starting", node.name))?.parse()?)
    };
    let mut wanted = 0;
    for &node in nodes {
        wanted = wanted.max(eventually(|| applied(node))?);
    }
    nodes.iter().try_for_each(|&node| {
        eventually(|| {
            let index = applied(node)?;
            ensure!(index >= wanted, "{} has applied {index} of {wanted}", node.name);
            Ok(())
        })
    })
}

/// Calls Encrypt over Alibaba's OpenAPI with the AccessKey in `NAME.json` and `NAME.secret`, and
/// checks that the response contains `expected`.
fn encrypt_signed(
    cluster: &Cluster,
    node: &Node,
    name: &str,
    expected: &str,
) -> anyhow::Result<()> {
    let created = fs::read_to_string(cluster.path(&format!("{name}.json")))?;
    let created: serde_json::Value = serde_json::from_str(&created)?;
    let id = created["access_key"]["access_key_id"].as_str().context("no AccessKey id")?;
    let address = node.https_address.context("no HTTPS address")?;
    let response = cluster.succeeds(&format!(
        r#"query="AccessKeyId={id}&Action=Encrypt&KeyId=$KEY&Plaintext=text"
           query+="&SignatureMethod=HMAC-SHA1"
           query+="&SignatureNonce=$(openssl rand -hex 16)&SignatureVersion=1.0"
           query+="&Timestamp=$(date -u +%FT%H%%3A%M%%3A%SZ)&Version=2016-01-20"
           encoded=$(sed 's/%/%25/g; s/=/%3D/g; s/&/%26/g' <<<"$query")
           mac=$(printf %s "GET&%2F&$encoded" |
               openssl dgst -sha1 -hmac "$(<{name}.secret)&" -binary | base64)
           cat */endpoint-root.pem >roots.pem
           curl -sS --noproxy '*' --cacert roots.pem --get --data "$query" \
               --data-urlencode "Signature=$mac" https://{address}/"#
    ))?;
    ensure!(response.contains(expected), "{}: expected {expected} in {response}", node.name);
    Ok(())
}

/// Returns the sealed records in a stopped node's log that were proposed after the switch.
fn later_records_in_log(cluster: &Cluster, node: &Node) -> anyhow::Result<Vec<SealedRecord>> {
    let log = LogDb::open(&cluster.data(node).join("log"), identity_of(cluster, node)?)?;
    let Some((first, last)) = log.span() else { return Ok(Vec::new()) };
    let mut records = Vec::new();
    for (_, bytes) in log.read(first..last + 1)? {
        let Payload::Normal(payload) = decode_entry(bytes)?.payload else { continue };
        let signed = SignedBatch::from_bytes(&payload.0)?;
        if signed.epoch > Epoch::FIRST {
            for proposal in Batch::from_bytes(&signed.batch)?.commands {
                records.extend(proposal.command.sealed().into_iter().cloned());
            }
        }
    }
    Ok(records)
}

/// Starts a cluster whose data nodes have tickets, with a secret under the default key, a token
/// and an AccessKey.
async fn start() -> anyhow::Result<Cluster> {
    let cluster = Cluster::start().await?;
    for node in cluster.data_nodes() {
        cluster.succeeds(&format!(
            r"sed -i 's/^\[unseal\]$/&\nfrom-peers = true/' {}/twinkeepd.toml",
            node.name
        ))?;
        cluster.restart_after(node, "")?;
        eventually(|| cluster.encrypt_at(node, "$KEY"))?;
        eventually(|| cluster.succeeds(&format!("test -s {}/data/unseal-ticket", node.name)))?;
    }
    cluster.until_mode(v1::ReplicationMode::Sync).await?;
    cluster.succeeds(
        "printf old | twinkeep secret create db
         echo kept | twinkeep crypto encrypt --key $KEY -o ciphertext
         twinkeep --as admin access create-token admin -o admin.token
         twinkeep --as admin access login-role put approle/old --role-id old --caller admin \
         --cluster-wide
         twinkeep --as admin access secret-id create approle/old --cluster-wide -o old.secret-id
         twinkeep --as admin access create-access-key app --out old.secret --output json \
         >old.json",
    )?;
    cluster.until_caught_up().await?;
    cluster
        .succeeds("twinkeep login --role-id old --secret-id-file old.secret-id -o login.token")?;
    Ok(cluster)
}

/// Runs the ceremony. While the new keys are staged, the old root key must not open them.
fn recover(cluster: &Cluster, nodes: &[&Node], stolen: &Stolen) -> anyhow::Result<()> {
    cluster.succeeds("(umask 077; echo another passphrase entirely >new-passphrase)")?;
    let ceremony = Ceremony::rotate_root(cluster, "recovery")
        .with("--compromised --admin alice --passphrase-file new-passphrase");
    ceremony.prepare()?;
    cluster.succeeds(
        "for kind in token access-key login-role; do grep ^$kind recovery/will-stop.txt; done",
    )?;

    let witness = cluster.node("w")?;
    until_applied(nodes)?;
    cluster.kill([witness])?;
    let staged = Staged::load(&state_of(cluster, witness)?.latest(), &())?;
    let staged = staged.context("the witness has not applied the staging")?;
    cluster.restart_after(witness, "")?;
    until_applied(nodes)?;
    let opened = Keyring::open_staged(&staged, root_key(cluster)?, Arena::new(Keyring::SLOTS)?);
    ensure!(opened.is_err(), "the old root key opens the staged keys");
    let ca_keys = staged.reset.context("no CAs are staged")?.keys;
    ensure!(!ca_keys.iter().any(|key| stolen.opens(key)), "the old root key opens a new CA");

    let unconfirmed = cluster.shell(ceremony.command())?;
    ensure!(unconfirmed.code == WAITING && unconfirmed.out.contains("--yes"), "{unconfirmed:?}");
    cluster.succeeds("twinkeep --as admin access whoami")?;
    let ceremony = ceremony.with("--yes");
    ceremony.switch()?;
    // The starter's certificate no longer works, so this run must use the new one.
    let again = cluster.fails(ceremony.command(), 4, "already complete")?;
    ensure!(!again.err.contains("is revoked"), "{again:?}");
    Ok(())
}

async fn status(client: &Client) -> Result<(), Error> {
    client.get_status(v1::GetStatusRequest::default()).await.map(drop)
}

/// Checks on every node that the new admin is served, and no earlier credential.
fn check_credentials(cluster: &Cluster, nodes: &[&Node]) -> anyhow::Result<()> {
    for node in nodes.iter().filter(|node| !node.witness) {
        let at = format!("--endpoint {} --timeout 3 access whoami", node.client_address);
        eventually(|| cluster.succeeds(&format!("{ALICE} {at}")))?;
        let twinkeep = "twinkeep --root recovery/endpoint-root.pem";
        cluster.fails(&format!("{twinkeep} --token-file admin.token {at}"), 3, "revoked")?;
        cluster.fails(&format!("{twinkeep} --token-file login.token {at}"), 3, "sign in again")?;
        cluster.fails(
            &format!("{twinkeep} login --role-id old --secret-id-file old.secret-id -o -"),
            3,
            "invalid role",
        )?;
        for name in ["admin", "app", "forged"] {
            let files =
                format!("--certificate callers/{name}.pem --private-key callers/{name}.key");
            let ran = cluster.shell(&format!("{twinkeep} {files} {at}"))?;
            ensure!(ran.code != 0 && ran.err.contains("certificate"), "{name}: {ran:?}");
        }
        encrypt_signed(cluster, node, "old", "InvalidAccessKeyId.NotFound")?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_old_root_and_a_stolen_disk_gain_nothing() -> anyhow::Result<()> {
    if !in_private_network(&["curl", "openssl"])? {
        return Ok(());
    }
    let cluster = start().await?;
    let (a1, a2) = (cluster.node("a1")?, cluster.node("a2")?);
    let remaining: Vec<_> = cluster.nodes().iter().filter(|node| node.name != a2.name).collect();
    let ticket = |name: &str| {
        let bytes = fs::read(cluster.path(name).join("data/unseal-ticket"))?;
        Ticket::from_bytes(&bytes).context("malformed ticket")
    };
    let (stolen_ticket, members_ticket) = (ticket("a2")?, ticket("b1")?);
    cluster.kill([a2])?;
    eventually(|| {
        cluster.succeeds("twinkeep --as admin cluster remove 2 --yes --skip-audit-flush")
    })?;

    // Removing the node takes nothing back.
    let stolen = Stolen::from_disk(&cluster, a2)?;
    let records = SealedRecord::all(&stolen.state.latest())?;
    for kind in [RecordKind::KeyMaterial, RecordKind::AuthorityKey, RecordKind::CallerSecret] {
        let opened = records.iter().any(|record| record.kind == kind && stolen.opens(record));
        ensure!(opened, "the old root key opens no {kind:?}");
    }
    ensure!(stolen.readable_secrets(&stolen.state)? == ["db v1"]);
    ensure!(stolen.signs_for(&stolen.state, Epoch::FIRST)?);
    stolen.issue_admin_certificate(&cluster)?;
    let forged = cluster.builder_of("forged", [a1]).follow_topology(false);
    let connected = forged.keep_alive(KEEP_ALIVE).build()?;
    status(&connected).await?;
    cluster.succeeds("twinkeep --token-file admin.token access whoami")?;
    encrypt_signed(&cluster, a1, "old", "CiphertextBlob")?;

    recover(&cluster, &remaining, &stolen)?;

    let refused = status(&connected).await;
    ensure!(matches!(refused, Err(Error::Unauthenticated(_))), "an open connection: {refused:?}");
    check_credentials(&cluster, &remaining)?;
    // The old root key yields every node's old ticket. The handshake fails until a1 has renewed
    // its certificate.
    let request = || Handle::current().block_on(refusal(&cluster, "b1", &members_ticket));
    let refused = eventually(|| block_in_place(request))?;
    ensure!(refused.contains("ticket is not valid"), "{refused}");
    // With the new node root, so that it is a1 that refuses.
    cluster.succeeds("cp a1/data/node-root.pem a2/data/")?;
    if let Err(error) = refusal(&cluster, "a2", &stolen_ticket).await {
        ensure!(!error.to_string().contains("was released"), "{error:#}");
    }

    // The owners carry on. The default key was rotated without a write under it.
    let exposed = cluster.succeeds("cat recovery/exposed.txt")?;
    let has = |kind: &str, end: &str| {
        let mut rows = exposed.lines().filter_map(|line| line.split(" (alias/").next());
        rows.any(|row| row.starts_with(kind) && row.ends_with(end))
    };
    ensure!(has("secret", "version v1") && has("key-version", "version 1"), "{exposed}");
    ensure!(has("key-version", "version 1, primary") && !has("token", ""), "{exposed}");
    cluster.succeeds(&format!(
        "{ALICE} access issue-certificate app --out app2
         test $({NEW_APP} secret get db) = old
         test $({NEW_APP} crypto decrypt ciphertext) = kept
         printf new | {NEW_APP} secret put db
         printf new | {NEW_APP} secret create later
         printf new | {NEW_APP} secret create under-old-key --key $KEY
         {NEW_APP} key create
         {ALICE} access create-access-key app --out new.secret --output json >new.json"
    ))?;
    eventually(|| encrypt_signed(&cluster, a1, "new", "CiphertextBlob"))?;
    // Saving also leaves a snapshot on the node's disk.
    for node in remaining.iter().filter(|node| !node.witness) {
        let at = format!("--endpoint {}", node.client_address);
        let save = format!("rm -f later.snapshot; {NEW_APP} {at} backup save later.snapshot");
        eventually(|| cluster.succeeds(&save))?;
    }
    let verify = "twinkeep backup verify later.snapshot --identity operator-1.age \
                  --identity operator-2.age --bundle";
    cluster.succeeds(&format!("{verify} recovery-operator-1/recovery-bundle-*"))?;
    ensure!(cluster.shell(&format!("{verify} callers/recovery-bundle"))?.code != 0);

    // The attacker gets every later disk. The witness fetches a snapshot in order to purge its log.
    let witness = cluster.node("w")?;
    eventually(|| {
        let messages = cluster.messages(witness);
        ensure!(messages.contains("the log was purged through the switch"), "{messages}");
        Ok(())
    })?;
    until_applied(&remaining)?;
    cluster.kill(cluster.nodes())?;
    remaining.into_iter().try_for_each(|node| {
        stolen.gains_nothing_from_disk(&cluster, node).with_context(|| node.name.clone())
    })
}
