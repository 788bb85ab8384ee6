//! The periodic login check, which finds passwords that a database has lost (ADR 90).
//!
//! Only a change of the result is stored and audited.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::sleep;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::ConnectionName;
use twinkeep_core::secret::{
    DatabaseConnection, LoginFailure, RotationStep, RotationTask, SecretName,
};
use twinkeep_database::{Check, Error as DatabaseError};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::state::page::records_after;

use super::attempt::{Attempt, MESSAGE_BYTES_MAX};
use super::{INTERVAL, Scheduler};
use crate::supervisor::isolated;

/// Time between the starts of two passes over all connections.
const PASS_EVERY_MS: u64 = 300_000;
/// A secret that was set up or rotated this recently has just logged in.
const RECENT_MS: u64 = 60_000;
/// Most connections that are checked at a time. Each has one session.
const CONNECTIONS_MAX: usize = 32;
/// A connection's time in one pass, so that a database that hangs cannot stop the others' checks.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(30);
const STOPPED: &str = "; the check has stopped, so that the database does not lock the account. \
                       Run `twinkeep secret rotate --force`, or repair the account and run \
                       `twinkeep secret set-rotation --resume`";

type ConnectionId = (InstanceId, ConnectionName);
/// The next secret of each connection whose time ran out.
type Cursors = HashMap<ConnectionId, SecretName>;

impl Scheduler {
    pub(crate) async fn check_logins(&self) {
        let (mut started_ms, mut cursors) = (0, Cursors::new());
        loop {
            sleep(INTERVAL).await;
            let now = self.ports.clock.unix_ms();
            if now.abs_diff(started_ms) >= PASS_EVERY_MS && self.is_leader() {
                (started_ms, cursors) = (now, self.check_connections(cursors).await);
            }
        }
    }

    async fn check_connections(&self, mut cursors: Cursors) -> Cursors {
        let (mut running, mut unfinished, mut last) =
            (FuturesUnordered::new(), Cursors::new(), None);
        while let Some(connection) = self.connection_after(last.as_ref()) {
            let id = (connection.instance, connection.name);
            let mut names: BTreeSet<_> = connection.claims.into_values().collect();
            if let Some(next) = cursors.remove(&id) {
                names = names.split_off(&next);
            }
            last = Some(id.clone());
            running.push(self.check_connection(id, names));
            if running.len() >= CONNECTIONS_MAX {
                unfinished.extend(running.next().await.flatten());
            }
            tokio::task::yield_now().await;
        }
        while let Some(cursor) = running.next().await {
            unfinished.extend(cursor);
        }
        unfinished
    }

    /// A store that fails stops the node.
    fn connection_after(&self, last: Option<&ConnectionId>) -> Option<DatabaseConnection> {
        let view = self.ports.control.view();
        let mut found: Vec<DatabaseConnection> =
            records_after(&*view, DatabaseConnection::PREFIX, last, 1).ok()?;
        found.pop()
    }

    /// Returns the secret at which the next pass continues, if any are left.
    async fn check_connection(
        &self,
        id: ConnectionId,
        names: BTreeSet<SecretName>,
    ) -> Option<(ConnectionId, SecretName)> {
        let (instance, started) = (id.0, Instant::now());
        for name in names {
            if started.elapsed() > CONNECTION_TIME_MAX || !self.is_leader() {
                return Some((id, name));
            }
            // A disabled key or a concurrent rotation says nothing about the password.
            if let Err(error) = isolated(Box::pin(self.check_login(instance, &name))).await {
                tracing::debug!(%instance, secret = %name, %error, "a login check had no result");
            }
        }
        None
    }

    async fn check_login(&self, instance: InstanceId, name: &SecretName) -> Result<(), CallError> {
        let Some(secret) = self.caches.records.secret(instance, name)? else { return Ok(()) };
        secret.check_active()?;
        let Some(rotation) = &secret.rotation else { return Ok(()) };
        let now = self.wall_ms();
        if !rotation.expects_login() || now.abs_diff(rotation.last_ms) < RECENT_MS {
            return Ok(());
        }
        Attempt::new(self, &secret, &rotation.connection, RotationTask::Check)?
            .check_login(now)
            .await
    }
}

impl Attempt<'_> {
    async fn check_login(&mut self, now: UnixMs) -> Result<(), CallError> {
        let (old, revision) = (self.rotation().login_failure.clone(), self.connection.revision);
        if old.as_ref().is_some_and(|old| old.rejected_by == Some(revision)) {
            return Ok(());
        }
        self.check_instance()?;
        let current = self.values.credential(&self.secret, self.secret.current()?).await?;
        let names = [current.account.as_str()];
        let mut checks = vec![Check::Server, Check::Expiry { interval: self.interval() }];
        if self.connection.database.admin.is_none() {
            checks.push(Check::Accounts { names: &names, interval: None });
        }
        let new = self.test_with(&current, &checks).await.err().map(|error| {
            let is_rejected = matches!(error, DatabaseError::WrongPassword(_));
            let mut message = format!("{error}{}", if is_rejected { STOPPED } else { "" });
            message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
            let since_ms = old.as_ref().map_or(now, |old| old.since_ms);
            LoginFailure { since_ms, message, rejected_by: is_rejected.then_some(revision) }
        });
        if new == old { Ok(()) } else { self.record_login(new).await }
    }

    async fn record_login(&mut self, failure: Option<LoginFailure>) -> Result<(), CallError> {
        self.step(RotationStep::Login(failure.clone())).await?;
        let Some(LoginFailure { message, .. }) = failure else {
            return self.audit("OK", None).await;
        };
        tracing::warn!(
            instance = %self.secret.instance,
            secret = %self.secret.name,
            error = %message,
            "the login check of a secret failed"
        );
        self.audit("FAILED_PRECONDITION", Some(&message)).await
    }
}
