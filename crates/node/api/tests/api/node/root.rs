//! Root key ceremonies of the fake cluster. The keys and files are placeholders; the commands and
//! their checks are real.

use twinkeep_core::admission::Approval;
use twinkeep_core::id::{Epoch, InstanceId};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{
    ClusterRecord, CommandKey, Digest, NodeRecord, Record as _, RecordKind, SealId, SealKind,
    SealRecord,
};
use twinkeep_core::root::{
    Files, Group, Handout, Handover, Member, NewKeys, RootChange, RootLabel, RootOrder, RootState,
    Staged, Starter,
};
use twinkeep_envelope::SecretBytes;
use twinkeep_pipeline::ports::{ClusterError, Committed, ControlPlane as _, Reached, Stage};
use twinkeep_state::command::Command;

use super::{FakeCluster, OPERATORS, caller};

impl FakeCluster {
    /// Returns the next order, which keeps the operators and makes them the share holders.
    pub(crate) fn root_order(&self) -> RootOrder {
        let (view, cluster) = (self.control.view(), self.record());
        let group = Group { threshold: cluster.approvals_min, members: cluster.operators.clone() };
        let members = NodeRecord::all(&*view).unwrap().into_iter().map(|node| Member {
            node: node.id,
            role: node.role,
            spki_sha256: node.spki_sha256,
        });
        RootOrder {
            cluster: cluster.id,
            incarnation: cluster.incarnation,
            number: RootState::current(&*view).unwrap().last_order + 1,
            from: cluster.command_keys[0].clone(),
            approvers: group.clone(),
            operators: group.clone(),
            holders: Some(group),
            hsm_seal: false,
            members: members.collect(),
            expires_ms: twinkeep_core::clock::now_ms(&*view).unwrap() + 3_600_000,
            compromised: None,
        }
    }

    /// Stages a routine rotation and switches to it, without the API.
    pub(crate) fn rotate_root(&self) {
        let admin = caller("admin");
        let stage = Stage {
            order: self.root_order(),
            approvals: signatures(),
            starter: Starter { name: admin.clone(), key: None },
            replaces: None,
            passphrase: None,
            admin_csr_pem: None,
        };
        self.stage(&admin, stage).unwrap();
        self.switch(&admin, signatures()).unwrap();
    }

    pub(super) fn label(&self) -> Option<RootLabel> {
        let key = &self.record().command_keys[0];
        (key.epoch > Epoch::FIRST).then(|| RootLabel::of(key))
    }

    pub(super) fn stage(&self, actor: &CallerName, stage: Stage) -> Result<Reached, ClusterError> {
        let Stage { order, approvals, starter, replaces, .. } = stage;
        let epoch = order.from.epoch.next().unwrap();
        // Differs for each staging.
        let unique = self.control.applied().to_le_bytes();
        let public = std::array::from_fn(|at| unique[at % 8] ^ 0xa0);
        let command_key = CommandKey { epoch, public };
        let holders = order.holders.as_ref().unwrap_or(&order.operators);
        let shares = u8::try_from(holders.members.len()).unwrap();
        let kind = SealKind::Shamir { threshold: holders.threshold, shares };
        let seal = SealRecord { id: SealId(unique), kind, kcv: [0; 8] };
        let record = |kind, key: &[u8]| {
            let id = (kind, InstanceId::CLUSTER, key.to_vec());
            self.custody.seal_in(1, id, &SecretBytes::copy_of(&[7; 32])).unwrap()
        };
        let epochs = (1..=epoch.get()).map(|n| record(RecordKind::EpochKey, &n.to_be_bytes()));
        let sealed = epochs.chain([record(RecordKind::RootKey, &unique)]).collect();
        let keys = NewKeys {
            command_key: command_key.clone(),
            audit_key: [8; 32],
            former_audit_key: [7; 32],
            files_sha256: Digest([0; 32]),
        };
        let files = Files { bundle: "bundle".to_owned(), shares: Vec::new() };
        let handout = Handout { order, keys, files };
        let staged = Staged { handout, approvals, starter, seals: vec![seal], sealed, reset: None };
        let reached =
            self.change(actor, RootChange::Stage { staged: Box::new(staged), replaces })?;
        *self.staged.lock() = Some(command_key);
        Ok(reached)
    }

    pub(super) fn switch(
        &self,
        actor: &CallerName,
        confirmations: Vec<Approval>,
    ) -> Result<Reached, ClusterError> {
        let to = self.staged.lock().clone().ok_or(ClusterError::RootNotHeld)?;
        let (epoch, handover) = (to.epoch, Handover { to, signature: [0; 64] });
        let reached = self.change(actor, RootChange::Switch { handover, confirmations })?;
        self.custody.follow(epoch);
        *self.staged.lock() = None;
        Ok(reached)
    }

    fn change(&self, actor: &CallerName, change: RootChange) -> Result<Reached, ClusterError> {
        let command = Command::Root(Box::new(change));
        let Committed { outcome, reached } = self.control.apply(Some(actor.as_str()), command);
        match outcome {
            Outcome::Applied(_) => Ok(reached),
            Outcome::Refused(refusal) => Err(refusal.into()),
        }
    }

    fn record(&self) -> ClusterRecord {
        ClusterRecord::load(&*self.control.view(), &()).unwrap().unwrap()
    }
}

/// Returns the approvals or confirmations of two operators.
fn signatures() -> Vec<Approval> {
    let sign = |name: &&str| Approval { operator: caller(name), signature: [0; 64] };
    OPERATORS[..2].iter().map(sign).collect()
}
