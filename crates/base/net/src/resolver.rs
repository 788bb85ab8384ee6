//! Resolves host names, and uses a name's last addresses while DNS is slow or fails.
//!
//! An outdated address is harmless, because TLS verifies the server. The whole process shares the
//! addresses, so a health probe of one port also prepares a failover to another port of that host.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::time::timeout;

/// Further names are resolved, but not remembered.
const HOSTS_MAX: usize = 1024;
/// How long a connection waits for DNS if it has earlier addresses.
const REFRESH_WAIT: Duration = Duration::from_millis(100);
/// Connections share a lookup for this long. After that, its packets may have been lost.
const SHARE_FOR: Duration = Duration::from_secs(1);

static HOSTS: Mutex<BTreeMap<String, Host>> = Mutex::new(BTreeMap::new());

/// Returns the addresses of a name or an IP address. The caller bounds the wait.
pub(crate) async fn resolve(name: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = name.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let query = (name.to_owned(), port);
    let found = Host::named(name).resolve(move || Ok(query.to_socket_addrs()?.collect())).await;
    let mut addresses = found.map_err(|error| io::Error::other(format!("{name}: {error}")))?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

#[derive(Clone, Default)]
struct Host(watch::Sender<Lookups>);

#[derive(Default)]
struct Lookups {
    last_addresses: Vec<SocketAddr>,
    last_error: String,
    running_since: Option<Instant>,
}

impl Host {
    fn named(name: &str) -> Self {
        let mut hosts = HOSTS.lock().unwrap_or_else(PoisonError::into_inner);
        match hosts.len() < HOSTS_MAX {
            true => hosts.entry(name.to_owned()).or_default().clone(),
            false => hosts.get(name).cloned().unwrap_or_default(),
        }
    }

    async fn resolve(
        &self,
        lookup: impl FnOnce() -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<Vec<SocketAddr>> {
        let mut results = self.0.subscribe();
        if self.claim_lookup() {
            // Not on the runtime's blocking pool, where a silent name server would delay the exit.
            let host = self.clone();
            let thread = std::thread::Builder::new().name("dns".to_owned());
            if let Err(error) = thread.spawn(move || host.record(lookup())) {
                self.record(Err(error));
            }
        }
        let is_known = !results.borrow().last_addresses.is_empty();
        let _ =
            timeout(if is_known { REFRESH_WAIT } else { Duration::MAX }, results.changed()).await;
        let lookups = results.borrow();
        match lookups.last_addresses.is_empty() {
            true => Err(io::Error::other(lookups.last_error.clone())),
            false => Ok(lookups.last_addresses.clone()),
        }
    }

    /// Returns whether the caller must start a lookup.
    fn claim_lookup(&self) -> bool {
        let mut is_due = false;
        self.0.send_if_modified(|lookups| {
            is_due = lookups.running_since.is_none_or(|since| since.elapsed() > SHARE_FOR);
            if is_due {
                lookups.running_since = Some(Instant::now());
            }
            // Only a result wakes the waiting connections.
            false
        });
        is_due
    }

    fn record(&self, result: io::Result<Vec<SocketAddr>>) {
        self.0.send_modify(|lookups| {
            lookups.running_since = None;
            match result {
                Ok(addresses) => lookups.last_addresses = addresses,
                Err(error) => lookups.last_error = error.to_string(),
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn last_addresses_outlast_failures_and_silence_until_a_late_result() {
        let [old, new] = [1, 2].map(|n| SocketAddr::from(([127, 0, 0, n], 1)));
        let (host, fail) = (Host::default(), || Err(io::Error::other("no such name")));
        let idle = async || {
            drop(host.0.subscribe().wait_for(|lookups| lookups.running_since.is_none()).await);
        };
        assert_eq!(host.resolve(fail).await.unwrap_err().to_string(), "no such name");
        assert_eq!(host.resolve(move || Ok(vec![old])).await.unwrap(), [old]);
        assert_eq!(host.resolve(fail).await.unwrap(), [old]);
        idle().await;

        let (respond, response) = std::sync::mpsc::channel();
        assert_eq!(host.resolve(move || Ok(response.recv().unwrap())).await.unwrap(), [old]);
        respond.send(vec![new]).unwrap();
        idle().await;
        assert_eq!(host.resolve(fail).await.unwrap(), [new]);
    }
}
