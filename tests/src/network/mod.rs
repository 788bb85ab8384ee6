//! An isolated network of network namespaces.
//!
//! | namespace | vSwitch of     | range        |
//! |-----------|----------------|--------------|
//! | `a`       | zone a         | 10.66.1.0/24 |
//! | `b`       | zone b         | 10.66.2.0/24 |
//! | `w`       | the witness    | 10.66.3.0/24 |
//! | `clients` | the clients    | 10.66.9.0/24 |
//! | `router`  | joined to all, .254 in each; faults are injected here | |
//!
//! The host's network is not touched: the veth pairs are created inside the namespaces, and the
//! router has no other routes. Names contain the pid, so that concurrent runs do not collide.

mod delay;
mod faults;
mod leftovers;
mod namespace;

use std::time::Duration;

use anyhow::Context;
use tokio::runtime::Runtime;

pub use delay::Delay;
pub use faults::Fault;
pub use namespace::Namespace;

/// The namespaces other than the router, each with the third octet of its addresses.
const PLACES: [(&str, u8); 4] = [("a", 1), ("b", 2), ("w", 3), ("clients", 9)];
/// The host numbers in each subnet: two data nodes, and spares.
const HOSTS: std::ops::RangeInclusive<u8> = 1..=4;
/// The router's host number in each subnet.
const ROUTER: u8 = 254;

/// This machine or this user cannot create namespaces.
#[derive(Debug, thiserror::Error)]
#[error("cannot create network namespaces: {0}; they need root, iproute2 and nftables")]
pub struct NoNamespaces(String);

/// The network; it is removed, with all processes in it, when this is dropped.
#[derive(Debug)]
pub struct Network {
    beginning: String,
    router: Namespace,
    /// In the order of [`PLACES`].
    places: Vec<Namespace>,
}

impl Network {
    /// Creates the network, and removes the leftovers of killed runs.
    pub fn make() -> anyhow::Result<Self> {
        let beginning = leftovers::beginning();
        leftovers::remove()?;
        let router = Namespace::make(format!("{beginning}-router"))
            .map_err(|error| NoNamespaces(format!("{error:#}")))?;
        let mut network = Self { beginning, router, places: Vec::new() };
        network.router.ip(&["route", "add", "blackhole", "default"])?;
        let forward = "echo 1 > /proc/sys/net/ipv4/ip_forward";
        namespace::output_of(network.router.command("sh").args(["-c", forward]))
            .map_err(|error| NoNamespaces(format!("{error:#}")))?;
        for (name, net) in PLACES {
            network
                .join(name, net)
                .with_context(|| format!("cannot create the network of {name}"))?;
        }
        // Fails early if the kernel has no packet filters.
        faults::inject(&network.router, Fault::Cut("a", "b"))
            .and_then(|()| network.heal())
            .map_err(|error| NoNamespaces(format!("{error:#}")))?;
        Ok(network)
    }

    fn join(&mut self, name: &str, net: u8) -> anyhow::Result<()> {
        let place = Namespace::make(format!("{}-{name}", self.beginning))?;
        self.places.push(place);
        let place = self.places.last().context("it was pushed")?;
        let end = ["peer", "name", "net", "netns", place.name()];
        self.router.ip(&[&["link", "add", "name", name, "type", "veth"][..], &end].concat())?;
        let address = |host: u8| format!("10.66.{net}.{host}");
        let gateway = address(ROUTER);
        self.router.ip(&["address", "add", &format!("{gateway}/24"), "dev", name])?;
        self.router.ip(&["link", "set", "dev", name, "up"])?;
        for host in HOSTS {
            place.ip(&["address", "add", &format!("{}/24", address(host)), "dev", "net"])?;
        }
        place.ip(&["link", "set", "dev", "net", "up"])?;
        place.ip(&["route", "add", "default", "via", &gateway])
    }

    /// Returns the name prefix of its namespaces.
    pub fn beginning(&self) -> &str {
        &self.beginning
    }

    /// Returns the namespace of a zone, or of the clients.
    pub fn place(&self, name: &str) -> anyhow::Result<&Namespace> {
        let place = PLACES.iter().position(|(place, _)| *place == name);
        place
            .and_then(|place| self.places.get(place))
            .with_context(|| format!("no namespace {name}"))
    }

    /// Drops packets from now on.
    pub fn inject(&self, fault: Fault<'_>) -> anyhow::Result<()> {
        faults::inject(&self.router, fault)
    }

    /// Adds to the round trip between a zone and everything else, until the result is dropped. Once
    /// per network.
    pub fn delay(&self, zone: &str, round_trip: Duration) -> anyhow::Result<Delay> {
        Delay::start(&self.router, &subnet(zone)?, round_trip / 2)
    }

    /// Lets all packets through again; returns how many were dropped.
    pub fn heal(&self) -> anyhow::Result<u64> {
        faults::heal(&self.router)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for namespace in self.places.iter().chain([&self.router]) {
            if let Err(error) = namespace.remove() {
                eprintln!("cannot remove the network namespace {}: {error:#}", namespace.name());
            }
        }
    }
}

/// Runs a test in the clients' namespace of a new network. Without namespaces, prints a notice and
/// runs the test on loopback.
pub fn among_clients(
    test: impl AsyncFnOnce(Option<&Network>) -> anyhow::Result<()> + Send + 'static,
) -> anyhow::Result<()> {
    let network = match Network::make() {
        Err(error) if error.is::<NoNamespaces>() => {
            println!("skipped: partitions; nodes are only paused, because {error}");
            None
        }
        made => Some(made?),
    };
    // A thread stays in the namespace that it enters, and this one may run other tests afterwards.
    let thread = std::thread::spawn(move || {
        if let Some(network) = &network {
            network.place("clients")?.enter()?;
        }
        Runtime::new()?.block_on(test(network.as_ref()))
    });
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Returns the range of a zone.
fn subnet(zone: &str) -> anyhow::Result<String> {
    let place = PLACES.iter().find(|(place, _)| *place == zone);
    let (_, net) = place.with_context(|| format!("there is no zone {zone}"))?;
    Ok(format!("10.66.{net}.0/24"))
}
