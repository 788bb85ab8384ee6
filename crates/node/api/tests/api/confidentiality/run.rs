//! One seed: a new node, on which the owner's tasks alternate with the adversaries' calls.

mod lone_admin;

use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_core::id::KeyId;
use twinkeep_testkit::crashfs::Rng;

use super::access::{Access, DEV, EVE, OWNER};
use super::actions::{ACTIONS, Action, Api};
use super::client::{Call, Client};
use super::oracle::{Leak, Oracle};
use super::owner::{THAT_KEY, random_task};
use super::pool::Pool;
use super::requests::random_request;
use super::weights::Weights;
use super::{groups, key_policies};
use crate::node::{Json, MAIN};

/// In any this many consecutive seeds, `dev` tries every action at least once.
pub(super) const SWEEP_SEEDS: u64 = 4;
/// Weighted calls after each task of the owner.
const CALLS_PER_TASK: usize = 8;

pub(super) struct Run {
    seed: u64,
    rng: Rng,
    node: Json,
    client: Client,
    pool: Pool,
    oracle: Oracle,
    pub(super) access: Access,
    pub(super) calls: Vec<Call>,
    /// Each leak, with the index of its call.
    pub(super) leaks: Vec<(Leak, usize)>,
}

impl Run {
    pub(super) async fn of(seed: u64, access: Access) -> Self {
        let mut run = Self::start(seed, access).await;
        let uses_sts = !run.access.key_statements.is_empty();
        let weights = Weights::random(&mut run.rng);
        let share =
            ACTIONS.chunks(2).zip(seed..).filter(|(_, number)| number.is_multiple_of(SWEEP_SEEDS));
        for (swept, _) in share {
            run.node.clock.advance(Duration::from_secs(2));
            run.owners_task().await;
            let is_with_session =
                |one: &&Action| uses_sts && one.api == Api::Aws && one.name == "Decrypt";
            for action in swept.iter().chain(ACTIONS.iter().find(is_with_session)) {
                run.attempt(DEV, action).await;
            }
            for _ in 0..CALLS_PER_TASK {
                let (caller, action) = weights.choose(&mut run.rng);
                run.attempt(caller, action).await;
            }
        }
        run.node.stop.cancel();
        run
    }

    async fn start(seed: u64, access: Access) -> Self {
        let (node, rng) = (Json::start().await, Rng::new(seed));
        node.clock.stop();
        access.grant(&node).await;
        let mut client = Client::new(&node, [OWNER, DEV, EVE]).await;
        if !access.key_statements.is_empty() {
            client.assume_roles(&node).await;
        }
        if let Some((claims, statements)) = &access.group {
            groups::sign_in(&node, &mut client, claims.clone()).await;
            groups::grant(&node, statements).await;
        }
        let (pool, oracle, calls, leaks) = (Pool::default(), Oracle::new(), Vec::new(), Vec::new());
        Self { seed, rng, node, client, pool, oracle, access, calls, leaks }
    }

    async fn owners_task(&mut self) {
        let old = self.oracle.owned.get(self.rng.index(self.oracle.owned.len().max(1)));
        let mut key = None;
        for (api, name, mut request) in
            random_task(&mut self.rng, &old.map(KeyId::to_string).unwrap_or_default())
        {
            if request["keyId"] == THAT_KEY {
                request["keyId"] = json!(key);
            }
            let action = ACTIONS.iter().find(|action| action.api == api && action.name == name);
            key = self.call(OWNER, action.unwrap(), request).await;
        }
    }

    /// Tries an action with random fields, and once more if that is refused.
    async fn attempt(&mut self, caller: &'static str, action: &'static Action) {
        let mut refusal = String::new();
        for _ in 0..2 {
            let mut request = random_request(&mut self.rng, &self.pool, caller, action, &refusal);
            if self.access.group.is_some() {
                groups::for_group(&mut request);
            }
            self.call(caller, action, request).await;
            let Some(refused) = self.calls.last().filter(|call| !call.is_ok) else { break };
            refusal = refused.response.to_string();
        }
    }

    /// Makes a call, and returns the id of its key.
    async fn call(
        &mut self,
        caller: &'static str,
        action: &'static Action,
        request: Value,
    ) -> Option<String> {
        let (call, known) =
            (self.client.send(caller, action, request).await, self.oracle.keys.len());
        let (key, leak) = self.oracle.observe(&self.node, &call).await;
        let key = key.map(|id| id.to_string());
        // Ids, ciphertexts and signatures are not secret, so the adversaries also get the owner's.
        if self.oracle.keys.len() != known {
            for key in &self.oracle.keys {
                if let Some(statement) = self.access.key_statements.first()
                    && key.instance == MAIN
                    && key.lifecycle.policy.is_none()
                {
                    key_policies::attach(&self.node, key.id, statement).await;
                    self.access.key_statements.rotate_left(1);
                }
                self.pool.add("keyid".to_owned(), key.id.to_string());
                self.pool.add(format!("{}'s key", key.created_by), key.id.to_string());
            }
        }
        if call.is_ok {
            self.pool.learn(&call, key.clone(), if caller == OWNER { &["plaintext"] } else { &[] });
        }
        self.leaks.extend(leak.map(|leak| (leak, self.calls.len())));
        self.calls.push(call);
        key
    }

    /// Describes the run up to a leak.
    pub(super) fn report(&self, (leak, index): (Leak, usize)) -> String {
        let calls: Vec<_> = self.calls[..=index].iter().map(Call::to_string).collect();
        let Access { roles, statements, key_statements, group } = &self.access;
        format!(
            "{}\nTWINKEEP_SEED={}: {leak:?} in the last call; dev has {roles:?} and {}",
            calls.join("\n"),
            self.seed,
            json!([statements, key_statements, group])
        )
    }
}
