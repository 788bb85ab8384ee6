//! A TCP relay in front of a database, which holds a rotation at a chosen step.
//!
//! The traffic is encrypted, so the relay counts connections. An attempt opens three: the session
//! with the lock, the test of the current password, and the test of the new one. Tests in other
//! databases may follow.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// How far a rotation has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The pending password is stored.
    Stored,
    /// The leader has the database lock.
    Locked,
    /// A quorum has confirmed the step, and the leader's next statement is in transit.
    Confirmed,
    /// The database has the new password.
    Set,
    /// The new password has logged in. The relay cannot hold the leader here, so the fault races
    /// with the command that makes the version current.
    Tested,
    /// The new version is current.
    Finished,
}

#[derive(Default)]
struct Gate {
    step: Option<Step>,
    connections: usize,
    is_holding: bool,
}

pub(super) struct Relay {
    pub(super) address: String,
    gate: watch::Sender<Gate>,
}

impl Relay {
    pub(super) async fn start(database: String) -> io::Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let relay = Arc::new(Self {
            address: listener.local_addr()?.to_string(),
            gate: watch::Sender::default(),
        });
        let shared = Arc::clone(&relay);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let mut number = 0;
                shared.gate.send_modify(|gate| {
                    gate.connections += 1;
                    number = gate.connections;
                });
                tokio::spawn(Arc::clone(&shared).forward(number, client, database.clone()));
            }
        });
        Ok(relay)
    }

    /// Holds the next attempt at a step. `None` lets all traffic continue.
    pub(super) fn hold_at(&self, step: Option<Step>) {
        self.gate.send_replace(Gate { step, ..Gate::default() });
    }

    pub(super) async fn until_holding(&self) {
        drop(self.gate.subscribe().wait_for(|gate| gate.is_holding).await);
    }

    async fn pass(&self, step: Step) {
        let is_held = self.gate.send_if_modified(|gate| {
            gate.step == Some(step) && !std::mem::replace(&mut gate.is_holding, true)
        });
        if is_held {
            drop(self.gate.subscribe().wait_for(|gate| !gate.is_holding).await);
        }
    }

    async fn forward(
        self: Arc<Self>,
        number: usize,
        client: TcpStream,
        database: String,
    ) -> io::Result<()> {
        if let Some(step) = [Step::Stored, Step::Locked, Step::Set].get(number - 1) {
            self.pass(*step).await;
        }
        let server = TcpStream::connect(database).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
            (client.into_split(), server.into_split());
        tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
        let mut buffer = vec![0; 4096];
        loop {
            let length = from_client.read(&mut buffer).await.unwrap_or(0);
            let opened = self.gate.borrow().connections;
            if (number, opened) == (1, 2) {
                self.pass(Step::Confirmed).await;
            }
            if length == 0 || to_server.write_all(&buffer[..length]).await.is_err() {
                break;
            }
        }
        let opened = self.gate.borrow().connections;
        if number == 1 && opened >= 3 {
            self.pass(Step::Finished).await;
        }
        match number {
            // The attempt is over, so a retry counts from the start.
            1 => self.gate.send_modify(|gate| gate.connections = 0),
            3 => self.pass(Step::Tested).await,
            _ => {}
        }
        Ok(())
    }
}
