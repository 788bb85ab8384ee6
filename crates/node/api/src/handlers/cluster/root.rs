//! DescribeRoot, StageRoot, SwitchRoot and CancelRoot: the steps of a root key ceremony (ADR 63).

use twinkeep_core::admission::Approval;
use twinkeep_core::id::InstanceId;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{
    ClusterRecord, CommandKey, Digest, Operator, Record as _, SealKind, SealRecord,
};
use twinkeep_core::root::{
    Canceller, Reset, RootChange, RootLabel, RootOrder, RootRefusal, RootRotationRecord, RootState,
    Staged, Starter,
};
use twinkeep_envelope::SecretBytes;
use twinkeep_orders::order::OrderError;
use twinkeep_orders::{RootOrderFile, handout, root_order};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{UNSEAL_SECRET_BYTES_MAX, check};
use twinkeep_pipeline::ports::Stage;
use twinkeep_pipeline::{AdmittedCall, Attempt, Handle, operation as op};
use twinkeep_pki::pem;
use twinkeep_proto::v1;

use super::Cluster;
use super::members::{approval, node};
use crate::handlers::convert;
use crate::maintenance::expiry::root_created_ms;

/// Most rotations that DescribeRoot returns.
const ROTATIONS_MAX: usize = 64;
/// One from each new operator and each new share holder.
const CONFIRMATIONS_MAX: usize = 2 * ClusterRecord::OPERATORS_MAX;
/// Most nodes that a switch may leave out.
const WITHOUT_NODES_MAX: usize = 16;

impl Handle<op::DescribeRoot> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        _: &v1::DescribeRootRequest,
    ) -> Result<v1::DescribeRootResponse, CallError> {
        call.on_cluster()?;
        // One view: a client decides its next step from the combination of these rows.
        let view = self.changes.control().view();
        let cluster = ClusterRecord::load(&*view, &())?;
        let cluster = cluster.ok_or_else(|| CallError::Missing("the cluster record".to_owned()))?;
        let (root, history) = (RootState::current(&*view)?, RootRotationRecord::history(&*view)?);
        let operator = |operator: &Operator| v1::RootOperator {
            name: operator.name.to_string(),
            public_key: root_order::public_key(operator),
        };
        let recent = history.iter().skip(history.len().saturating_sub(ROTATIONS_MAX));
        let staged = Staged::current(&*view)?;
        let mut response = v1::DescribeRootResponse {
            cluster_id: cluster.id.to_string(),
            incarnation: cluster.incarnation.get(),
            root_key: current_key(&cluster).map(key_id),
            created_unix_ms: root_created_ms(&*view)?,
            operators: cluster.operators.iter().map(operator).collect(),
            approvals_min: cluster.approvals_min.into(),
            members: self.members()?,
            next_order_number: root.last_order.saturating_add(1),
            rewrap: root
                .rewrap
                .map(|rewrap| v1::RewrapProgress { done: rewrap.done, left: rewrap.left }),
            rotations: recent.map(rotation).collect(),
            staged: staged.as_ref().map(|staged| self.staged_root(staged)).transpose()?,
            node_id: self.cluster.status().node.get(),
            dev: cluster.dev,
            ..Default::default()
        };
        for seal in SealRecord::all(&*view)? {
            let kind = match seal.kind {
                SealKind::Passphrase { .. } => "passphrase",
                SealKind::Shamir { threshold, shares } => {
                    (response.share_threshold, response.shares) = (threshold.into(), shares.into());
                    "shamir"
                }
                SealKind::Hsm(locked) => {
                    response.hsm_object_id = locked.key.to_string();
                    "hsm"
                }
            };
            response.seals.push(kind.to_owned());
        }
        // Seal ids are random, so their order means nothing.
        response.seals.sort_by_key(|kind| kind == "hsm");
        Ok(response)
    }
}

impl Handle<op::StageRoot> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::StageRootRequest,
    ) -> Result<v1::StageRootResponse, CallError> {
        call.on_cluster()?;
        let mut stage = parse_stage(call, request)?;
        describe_order(call, &stage.order);
        let staged = self.latest_ceremony(call).await?;
        let is_repeated = staged.is_some() && !request.restage;
        if let Some(Staged { handout, starter, .. }) = staged {
            // `apply` would refuse these too, but only after an HSM has created a key.
            if handout.order != stage.order {
                return Err(Refusal::Root(RootRefusal::InProgress).into());
            }
            if request.restage && starter != stage.starter {
                return Err(Refusal::Root(RootRefusal::NotYours).into());
            }
            stage.replaces = Some(handout.keys.command_key);
        }
        let reached = if is_repeated {
            self.changes.control().acknowledged(call.deadline()).await?
        } else {
            if stage.order.hsm_seal {
                let actor = call.audit_record().actor();
                actor.announce(&self.ports, InstanceId::CLUSTER, Attempt::Seal).await?;
            }
            self.cluster.stage_root(call.caller(), stage, call.deadline()).await?
        };
        let staged = Staged::current(&*self.changes.control().view())?;
        let staged = staged.ok_or(Refusal::Root(RootRefusal::NotStaged))?;
        Ok(v1::StageRootResponse {
            root_key: Some(key_id(&staged.handout.keys.command_key)),
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::SwitchRoot> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::SwitchRootRequest,
    ) -> Result<v1::SwitchRootResponse, CallError> {
        call.on_cluster()?;
        let public: [u8; 32] =
            request.command_key[..].try_into().map_err(|_| Invalid::OutOfRange {
                field: "length of command_key",
                number: request.command_key.len() as u64,
                range: "send the 32 bytes that DescribeRoot returns for the staged key",
            })?;
        let confirmations = signatures("confirmations", &request.confirmations, CONFIRMATIONS_MAX)?;
        let hint = "start or remove some of these nodes";
        check("without_node_ids", request.without_node_ids.len(), WITHOUT_NODES_MAX, hint)?;
        let without = request.without_node_ids.iter().map(|id| node("without_node_ids", *id));
        let without = without.collect::<Result<Vec<_>, _>>()?;

        let staged = self.latest_ceremony(call).await?;
        let switched =
            match staged.filter(|staged| staged.handout.keys.command_key.public == public) {
                Some(staged) => {
                    describe_order(call, &staged.handout.order);
                    let deadline = call.deadline();
                    let switching =
                        self.cluster.switch_root(call.caller(), confirmations, &without, deadline);
                    switching.await.map_err(CallError::from)
                }
                None => Err(Refusal::Root(RootRefusal::NotStaged).into()),
            };
        // The caller is not checked from here on: the switch may have revoked its credential.
        let cluster = self.changes.cluster()?;
        let key = current_key(&cluster).filter(|key| key.public == public);
        let reached = match switched {
            Ok(reached) => reached,
            // An earlier or concurrent copy of this request has switched.
            Err(_) if key.is_some() => self.changes.control().acknowledged(call.deadline()).await?,
            Err(error) => return Err(error),
        };
        let effect = self.changes.everywhere_or_pending(call, reached).await?;
        Ok(v1::SwitchRootResponse {
            root_key: key.map(key_id),
            effective_everywhere: effect.effective_everywhere,
            pending_in: effect.pending_in,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::CancelRoot> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::CancelRootRequest,
    ) -> Result<v1::CancelRootResponse, CallError> {
        call.on_cluster()?;
        let by = match &request.approval {
            Some(signed) => Canceller::Approver(approval(signed)?),
            None => Canceller::Starter(starter(call)),
        };
        let command = || Ok(RootChange::Cancel { number: request.number, by: by.clone() }.into());
        let (_, reached) = self.changes.propose_on_latest(call, None, &command).await?;
        Ok(v1::CancelRootResponse {
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Cluster {
    /// Catches up with the leader, checks the caller, and returns the staged ceremony.
    async fn latest_ceremony(&self, call: &AdmittedCall) -> Result<Option<Staged>, CallError> {
        self.changes.control().catch_up(call.deadline()).await?;
        self.changes.still_allowed(call).await?;
        Ok(Staged::current(&*self.changes.control().view())?)
    }

    fn staged_root(&self, staged: &Staged) -> Result<v1::StagedRoot, CallError> {
        let (order, key) = (&staged.handout.order, &staged.handout.keys.command_key);
        let signature = |approval: &Approval| v1::Approval {
            operator: approval.operator.to_string(),
            signature: approval.signature.to_vec().into(),
        };
        // Nobody should be asked to confirm a key that no node holds.
        let is_held = self.cluster.staged_root().as_ref() == Some(key);
        let reset = staged.reset.as_ref();
        let endpoint_root =
            |reset: &Reset| pem::certificates(&[reset.cas.roots.endpoint.as_slice().into()]);
        Ok(v1::StagedRoot {
            admin_certificate_pem: reset
                .map(|reset| reset.certificate_pem.clone())
                .unwrap_or_default(),
            endpoint_root_pem: reset.map(endpoint_root).unwrap_or_default(),
            root_key: Some(key_id(key)),
            order: RootOrderFile::new(order.clone()).map_err(invalid_order)?.to_text(),
            order_number: order.number,
            expires_unix_ms: order.expires_ms,
            starter: staged.starter.name.to_string(),
            approvals: staged.approvals.iter().map(signature).collect(),
            handout: if is_held { handout::to_text(&staged.handout) } else { String::new() },
        })
    }
}

fn parse_stage(call: &AdmittedCall, request: &v1::StageRootRequest) -> Result<Stage, CallError> {
    let hint = "choose a shorter one";
    check("passphrase", request.passphrase.len(), UNSEAL_SECRET_BYTES_MAX, hint)?;
    let file = RootOrderFile::parse(&request.order).map_err(invalid_order)?;
    if file.order().compromised.is_some() && file.csr_pem().is_none() {
        let hint = "use the order file from the directory in which it was written";
        return Err(Invalid::Missing { field: "compromised.csr of order", hint }.into());
    }
    let passphrase = Some(request.passphrase.as_bytes()).filter(|bytes| !bytes.is_empty());
    Ok(Stage {
        order: file.order().clone(),
        approvals: signatures("approvals", &request.approvals, ClusterRecord::OPERATORS_MAX)?,
        starter: starter(call),
        replaces: None,
        passphrase: passphrase.map(SecretBytes::copy_of),
        admin_csr_pem: file.csr_pem().map(str::to_owned),
    })
}

fn signatures(
    field: &'static str,
    signed: &[v1::Approval],
    max: usize,
) -> Result<Vec<Approval>, CallError> {
    check(field, signed.len(), max, "provide one per person")?;
    Ok(signed.iter().map(approval).collect::<Result<_, _>>()?)
}

fn invalid_order(error: OrderError) -> Invalid {
    let problem = match std::error::Error::source(&error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    };
    Invalid::Text { field: "order", problem }
}

fn starter(call: &AdmittedCall) -> Starter {
    Starter { name: call.caller().clone(), key: call.certificate_key().map(Digest) }
}

/// Adds the order's number and its changes to the call's audit record.
fn describe_order(call: &AdmittedCall, order: &RootOrder) {
    let (before, after) = (&order.approvers.members, &order.operators.members);
    call.audit_record().describe_change(|fields| {
        fields.detail("order", order.number);
        for added in after.iter().filter(|operator| !before.contains(operator)) {
            fields.detail("add-operator", &added.name);
        }
        for removed in before.iter().filter(|operator| !after.contains(operator)) {
            fields.detail("remove-operator", &removed.name);
        }
        fields.detail("threshold", order.operators.threshold);
        for holder in order.holders.iter().flat_map(|holders| &holders.members) {
            fields.detail("holder", &holder.name);
        }
        if let Some(admin) = &order.compromised {
            fields.detail("new-admin", &admin.caller);
        }
    });
}

fn current_key(cluster: &ClusterRecord) -> Option<&CommandKey> {
    cluster.command_keys.iter().find(|key| key.epoch == cluster.epoch)
}

fn key_id(key: &CommandKey) -> v1::RootKeyId {
    v1::RootKeyId {
        label: RootLabel::of(key).to_string(),
        epoch: key.epoch.get(),
        command_key: key.public.to_vec().into(),
    }
}

fn rotation(rotation: &RootRotationRecord) -> v1::RootRotation {
    let names = |signed: &[Approval]| -> Vec<String> {
        signed.iter().map(|approval| approval.operator.to_string()).collect()
    };
    v1::RootRotation {
        label: RootLabel::of(&rotation.keys.command_key).to_string(),
        index: rotation.index,
        switched_unix_ms: rotation.at_ms,
        order_number: rotation.order.number,
        order_sha256: root_order::digest(&rotation.order).to_vec().into(),
        approved_by: names(&rotation.approvals),
        confirmed_by: names(&rotation.confirmations),
    }
}
