//! After `rotate-root --compromised`, the old root key and a removed node's disk are worth nothing
//! more than the data that they already held. Each claim is first shown to fail before the switch.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use twinkeep_client::{Client, Error, v1};
use twinkeep_core::access_key::AccessKey;
use twinkeep_core::apply::{Trust, apply_entry};
use twinkeep_core::command::{Batch, Command, Proposal, SignedBatch};
use twinkeep_core::id::{Epoch, Incarnation, NodeId};
use twinkeep_core::outcome::{Outcome, Refusal};
use twinkeep_core::record::{ClusterRecord, Record as _, RecordKind, SealedRecord};
use twinkeep_core::root::Staged;
use twinkeep_core::secret::{Secret, Value};
use twinkeep_envelope::{Context, OpenKey, ciphertext};
use twinkeep_keyring::auto_unseal::Ticket;
use twinkeep_keyring::{CaName, CommandVerifier, Keyring};
use twinkeep_pki::{Authority, Callers, PrivateKey, Validity, pem};
use twinkeep_raft::codec::decode_entry;
use twinkeep_raft::types::Payload;
use twinkeep_storage::{Identity, LogDb, StateDb};
use twinkeep_sysmem::Arena;
use twinkeep_tests::ceremony::{Ceremony, WAITING};
use twinkeep_tests::{Cluster, Node, eventually, unix_ms};

use crate::auto_unseal::refusal;
use crate::secrets::root_key;

const ALICE: &str = "twinkeep --config recovery/alice.toml";
const NEW_APP: &str = "twinkeep --config app2/app.toml";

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
        let commands = vec![Proposal { actor: None, token: None, command }];
        let batch = Batch { not_after_ms: unix_ms() + Batch::TTL_MS, commands };
        let signed = self.keyring.sign_batch(Incarnation::FIRST, NodeId::FIRST, &batch);
        let payload = SignedBatch { epoch, ..signed }.to_bytes();
        let (cluster, genesis_key) = (self.keyring.cluster(), self.keyring.command_key().public);
        let trust = Trust { cluster, genesis_key };
        let outcomes =
            apply_entry(&mut state.begin(), 1 << 30, &payload, &trust, &CommandVerifier)?;
        Ok(outcomes != [Outcome::Refused(Refusal::Unsigned)])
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
    let file: toml::Table = toml::from_str(&text)?;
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
         twinkeep --as admin access create-access-key app --secret-file app.secret",
    )?;
    cluster.until_caught_up().await?;
    Ok(cluster)
}

/// Runs the ceremony. While the new keys are staged, the old root key must not open them.
fn recover(cluster: &Cluster, stolen: &Stolen) -> anyhow::Result<()> {
    cluster.succeeds("(umask 077; echo another passphrase entirely >new-passphrase)")?;
    let ceremony = Ceremony::rotate_root(cluster, "recovery")
        .with("--compromised --admin alice --passphrase-file new-passphrase");
    ceremony.prepare()?;
    cluster
        .succeeds("grep ^token recovery/will-stop.txt; grep ^access-key recovery/will-stop.txt")?;

    let witness = cluster.node("w")?;
    cluster.kill([witness])?;
    let staged = Staged::load(&state_of(cluster, witness)?.latest(), &())?;
    let staged = staged.context("the witness has not applied the staging")?;
    cluster.restart_after(witness, "")?;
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
    ceremony.switch().map(drop)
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
        for name in ["admin", "app", "forged"] {
            let files =
                format!("--certificate callers/{name}.pem --private-key callers/{name}.key");
            let ran = cluster.shell(&format!("{twinkeep} {files} {at}"))?;
            ensure!(ran.code != 0 && ran.err.contains("certificate"), "{name}: {ran:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_old_root_and_a_stolen_disk_gain_nothing() -> anyhow::Result<()> {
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
        ensure!(opened, "the old root key opens no {kind}");
    }
    ensure!(stolen.readable_secrets(&stolen.state)? == ["db v1"]);
    ensure!(stolen.signs_for(&stolen.state, Epoch::FIRST)?);
    stolen.issue_admin_certificate(&cluster)?;
    let connected = cluster.client_at("forged", a1)?;
    status(&connected).await?;
    cluster.succeeds("twinkeep --token-file admin.token access whoami")?;

    recover(&cluster, &stolen)?;

    let refused = status(&connected).await;
    ensure!(matches!(refused, Err(Error::Unauthenticated(_))), "an open connection: {refused:?}");
    check_credentials(&cluster, &remaining)?;
    // With the new node root, so that it is a1 that refuses.
    cluster.succeeds("cp a1/data/node-root.pem a2/data/")?;
    if let Err(error) = refusal(&cluster, "a2", &stolen_ticket).await {
        ensure!(!error.to_string().contains("was released"), "{error:#}");
    }
    // The old root key yields every node's old ticket.
    let refused = refusal(&cluster, "b1", &members_ticket).await?;
    ensure!(refused.contains("ticket is not valid"), "{refused}");

    // The owners carry on. The default key was rotated without a write under it.
    let exposed = cluster.succeeds("cat recovery/exposed.txt")?;
    let has = |kind: &str, end: &str| {
        exposed.lines().any(|line| line.starts_with(kind) && line.ends_with(end))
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
         {ALICE} access create-access-key app --secret-file new.secret
         {ALICE} access grant alice --role OPERATOR
         {ALICE} cluster snapshot save later.snapshot"
    ))?;
    let verify = "twinkeep cluster snapshot verify later.snapshot \
                  --identity operator-1.age --identity operator-2.age --bundle";
    cluster.succeeds(&format!("{verify} recovery-operator-1/recovery-bundle-*"))?;
    ensure!(cluster.shell(&format!("{verify} callers/recovery-bundle"))?.code != 0);

    // The attacker gets every later disk.
    cluster.kill(cluster.nodes())?;
    for node in remaining {
        let (name, state) = (&node.name, state_of(&cluster, node)?);
        let arena = Arena::new(Keyring::SLOTS)?;
        let unsealed = Keyring::open_with_root(&state.latest(), root_key(&cluster)?, arena);
        ensure!(unsealed.is_err(), "the old root key unseals {name}");
        let (stored, logged) =
            (SealedRecord::all(&state.latest())?, later_records_in_log(&cluster, node)?);
        let opened = stored.iter().chain(&logged).find(|record| stolen.opens(record));
        ensure!(opened.is_none(), "{name}: the old root key opens {opened:?}");
        let secrets = Secret::list(&state.latest(), Secret::PREFIX, &[], usize::MAX)?.len();
        let readable = stolen.readable_secrets(&state)?;
        ensure!(secrets == 3 && readable == ["db v1"], "{name}: {readable:?} of {secrets} secrets");
        for epoch in [Epoch::FIRST, Epoch::new(2)?] {
            ensure!(!stolen.signs_for(&state, epoch)?, "{name} applies a batch of epoch {epoch}");
        }
        for key in AccessKey::stored(&stolen.state.latest())? {
            let now = AccessKey::load(&state.latest(), &key.id)?.context("no AccessKey")?;
            let secret = SealedRecord::load(&state.latest(), &AccessKey::secret_id(&key.id))?;
            ensure!(now.revoked_ms.is_some() && secret.is_none(), "{name} accepts {}", key.id);
        }
    }
    Ok(())
}
