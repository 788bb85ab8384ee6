//! Logs in with an AppRole at one node, and uses the token at every node before and after its
//! revocation.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use tokio::time::sleep;
use twinkeep_client::{Client, Error, v1};

use super::events::{Propagated, Resource, Response, Token, TokenUse};
use super::{HEALTHY_MAX, Shared, TENANT};
use crate::history::Event;
use crate::load::{pinned, with_all_nodes};
use crate::plan::{Node, Plan};
use crate::testbed;

/// The name of the role, and of its caller.
pub(super) const ROLE: &str = "tenant-app";
const ROLE_ID: &str = "role-id-of-the-tenant-app";
/// Longer than any run, so that only a revocation ends a token.
const TTL_S: u32 = 30 * 24 * 3600;
/// How often a token is used at each node, before its revocation and again after it.
const USES: usize = 3;
const PAUSE: Duration = Duration::from_millis(300);
const USE_MAX: Duration = Duration::from_secs(1);
/// Longer than the freshness lease, which a revocation may have to wait for.
const CHANGE_MAX: Duration = Duration::from_secs(4);
/// The share of tokens that are revoked with their secret id. The others revoke themselves and
/// leave the secret id for the next login, so that a node that is cut off knows it.
const WITH_SECRET_ID: f64 = 0.25;

fn role() -> v1::LoginRoleName {
    v1::LoginRoleName {
        instance_id: TENANT.to_owned(),
        mount: "approle".to_owned(),
        name: ROLE.to_owned(),
        cluster_wide: false,
    }
}

pub(super) async fn create_role(client: &Client) -> Result<(), Error> {
    let role = Some(v1::LoginRole {
        name: Some(role()),
        caller: ROLE.to_owned(),
        app_role: Some(v1::AppRoleLogin { role_id: ROLE_ID.to_owned(), ..Default::default() }),
        ttl_s: TTL_S,
        ..Default::default()
    });
    client.put_login_role(v1::PutLoginRoleRequest { role, ..Default::default() }).await.map(drop)
}

#[derive(Clone)]
pub(super) struct Logins {
    pub(super) shared: Arc<Shared>,
    pub(super) plan: Plan,
    /// The tenant's clients of all nodes and of each. A login ignores their certificate.
    pub(super) admin: Client,
    pub(super) nodes: Vec<(Node, Client)>,
}

type SecretId = (String, Propagated);

impl Logins {
    pub(super) async fn run(self, mut random: StdRng) {
        let (mut secret_id, mut earlier) = (None, Vec::new());
        while self.shared.is_running() {
            let (node, with_secret_id) =
                (random.random_range(0..self.nodes.len()), random.random_bool(WITH_SECRET_ID));
            earlier.extend(self.cycle(&mut secret_id, node, with_secret_id).await);
            // A revocation must outlast later faults.
            if let Some((text, token)) = earlier.choose(&mut random)
                && let Some(clients) = self.clients(text)
            {
                let uses = self.encrypt(&clients, 1).await;
                self.shared.history.add(&Event::Token(Token { uses, ..token.clone() }));
            }
            sleep(PAUSE).await;
        }
    }

    /// Repeats the cycle in the healthy cluster until every node has accepted and refused one
    /// token.
    pub(super) async fn finish(&self) {
        let (mut secret_id, deadline) = (None, Instant::now() + HEALTHY_MAX);
        while Instant::now() < deadline {
            match self.cycle(&mut secret_id, 0, false).await {
                Some((_, token))
                    if Node::DATA.iter().all(|node| token.worked_and_ended_at(*node)) =>
                {
                    return;
                }
                _ => sleep(PAUSE).await,
            }
        }
    }

    /// Logs in, uses the token, revokes it and uses it again. Returns its text and its record,
    /// unless the login fails.
    async fn cycle(
        &self,
        kept: &mut Option<SecretId>,
        node: usize,
        with_secret_id: bool,
    ) -> Option<(String, Token)> {
        let history = &self.shared.history;
        if kept.is_none() {
            *kept = self.create_secret_id().await.ok();
        }
        let (secret_id, created) = kept.clone()?;
        let mut token = Token { created, revocation_sent: None, revoked: None, uses: Vec::new() };
        let request = v1::LoginRequest {
            instance_id: TENANT.to_owned(),
            role_id: ROLE_ID.to_owned(),
            secret_id: secret_id.clone(),
            ..Default::default()
        };
        let ((node, client), sent) = (&self.nodes[node], history.now());
        let text = match client.with_deadline(USE_MAX).login(request).await {
            Ok(response) => response.token,
            Err(error) => {
                token.uses.push(TokenUse {
                    node: *node,
                    sent,
                    returned: history.now(),
                    response: classify(&error),
                });
                history.add(&Event::Token(token));
                return None;
            }
        };
        let clients = self.clients(&text)?;
        token.uses = self.encrypt(&clients, USES).await;
        token.revocation_sent = Some(history.now());
        let is_everywhere = if with_secret_id {
            *kept = None;
            self.revoke_secret_id(secret_id).await
        } else {
            self.revoke_token(&text).await
        };
        token.revoked =
            is_everywhere.map(|is_everywhere| Propagated { at: history.now(), is_everywhere });
        token.uses.extend(self.encrypt(&clients, USES).await);
        history.add(&Event::Token(token.clone()));
        Some((text, token))
    }

    async fn create_secret_id(&self) -> Result<SecretId, Error> {
        let request = v1::CreateSecretIdRequest { role: Some(role()), ..Default::default() };
        let response = self.admin.with_deadline(CHANGE_MAX).create_secret_id(request).await?;
        let is_everywhere = response.pending_node_ids.is_empty();
        Ok((response.secret_id, Propagated { at: self.shared.history.now(), is_everywhere }))
    }

    /// Returns `None` without an acknowledgement. With the default grace period, an acknowledged
    /// revocation must be in force.
    async fn revoke_secret_id(&self, secret_id: String) -> Option<bool> {
        let request =
            v1::RevokeSecretIdRequest { role: Some(role()), secret_id, ..Default::default() };
        let response = self.admin.with_deadline(CHANGE_MAX).revoke_secret_id(request).await;
        response.is_ok().then_some(true)
    }

    /// As [`Self::revoke_secret_id`], for one token.
    async fn revoke_token(&self, token: &str) -> Option<bool> {
        let client = with_all_nodes(testbed::bearer(token), self.plan).build().ok()?;
        let response = client
            .with_deadline(CHANGE_MAX)
            .revoke_own_token(v1::RevokeOwnTokenRequest::default())
            .await;
        response.is_ok().then_some(true)
    }

    fn clients(&self, token: &str) -> Option<Vec<(Node, Client)>> {
        let at = |node| {
            Some((
                node,
                pinned(testbed::bearer(token), self.plan, node).ok()?.with_deadline(USE_MAX),
            ))
        };
        Node::DATA.into_iter().map(at).collect()
    }

    async fn encrypt(&self, clients: &[(Node, Client)], times: usize) -> Vec<TokenUse> {
        let mut uses = Vec::new();
        for _ in 0..times {
            let calls: Vec<_> =
                clients.iter().map(|(node, client)| self.encrypt_at(*node, client)).collect();
            uses.extend(join_all(calls).await);
            sleep(PAUSE).await;
        }
        uses
    }

    /// Uses a key with a grace period, which a node serves even while it is cut off.
    async fn encrypt_at(&self, node: Node, client: &Client) -> TokenUse {
        let key_id = self.shared.target(Resource::RotatedKey).key_id.clone();
        let request = v1::EncryptRequest { key_id, plaintext: ROLE.into(), ..Default::default() };
        let sent = self.shared.history.now();
        let response = match client.encrypt(request).await {
            Ok(response) => Response::Used { version: None, is_stale: response.state_age_ms > 0 },
            Err(error) => classify(&error),
        };
        TokenUse { node, sent, returned: self.shared.history.now(), response }
    }
}

fn classify(error: &Error) -> Response {
    match error {
        Error::Unauthenticated(_) => Response::Refused,
        _ => Response::Failed(error.to_string()),
    }
}
