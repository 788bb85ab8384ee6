//! The container that routes all packets, also within a zone, and injects link faults.
//!
//! Each fault is an iptables chain. The kernel drops or rejects packets itself; delayed packets go
//! to [`shaper`], because not every kernel has netem. The router's default route is a black hole,
//! so no packet leaves the testbed.

mod shaper;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub(crate) use self::shaper::Shape;
use self::shaper::Shaper;
use crate::plan::{Place, Plan};
use crate::testbed::{self, FaultId};
use crate::wire::{self, shell};

/// A request to the router.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Injects a fault.
    Hold(FaultId, Link),
    /// Releases one fault, or all, and returns how many packets they affected.
    Release(Option<FaultId>),
}

/// A fault of the links between two sets of endpoints.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) from: Vec<Place>,
    pub(crate) to: Vec<Place>,
    /// Whether the reverse direction is unaffected.
    pub(crate) is_one_way: bool,
    pub(crate) effect: Effect,
}

/// What happens to a packet.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Effect {
    /// The packet is dropped.
    Drop,
    /// The packet is dropped if it has more bytes than this, including its IP header. No ICMP error
    /// tells the sender: an MTU black hole.
    DropOver(u16),
    /// The connection is reset.
    Refuse,
    /// The packet may be delayed, duplicated or lost.
    Shape(Shape),
}

impl Link {
    /// Describes a fault in both directions.
    pub(crate) fn between(one: Place, others: Vec<Place>, effect: Effect) -> Self {
        Self { from: vec![one], to: others, is_one_way: false, effect }
    }

    /// Returns the source and destination ranges of the affected packets.
    fn ways(&self, plan: Plan) -> Vec<(Ipv4Net, Ipv4Net)> {
        let mut ways = Vec::new();
        for from in self.from.iter().map(|place| plan.range(*place)) {
            for to in self.to.iter().map(|place| plan.range(*place)) {
                ways.push((from, to));
                ways.extend((!self.is_one_way).then_some((to, from)));
            }
        }
        ways
    }
}

/// Routes until the container stops.
pub(crate) fn serve(plan: Plan) -> anyhow::Result<()> {
    // A redirect would let the nodes of a zone bypass the router.
    shell(
        "ip route replace blackhole default
         iptables -A OUTPUT -p icmp --icmp-type redirect -j DROP",
    )?;
    let router = Router { plan, shaper: Shaper::start()?, faults: Mutex::default() };
    wire::serve(&testbed::socket("router"), |request| router.handle(request))
}

struct Router {
    plan: Plan,
    shaper: Shaper,
    faults: Mutex<BTreeSet<FaultId>>,
}

impl Router {
    fn handle(&self, request: Request) -> anyhow::Result<Value> {
        let mut faults = self.faults.lock();
        match request {
            Request::Hold(fault, link) => {
                let ways = link.ways(self.plan);
                if let Effect::Shape(shape) = link.effect {
                    self.shaper.add(fault, &ways, shape);
                }
                restore(&chain(fault, &ways, link.effect))?;
                faults.insert(fault);
                Ok(Value::Null)
            }
            Request::Release(which) => {
                let ended = faults.extract_if(.., |fault| which.is_none_or(|one| one == *fault));
                let packets = ended.map(|fault| self.release(fault));
                Ok(json!(packets.sum::<anyhow::Result<u64>>()?))
            }
        }
    }

    fn release(&self, fault: FaultId) -> anyhow::Result<u64> {
        let packets = packets_of(fault, &shell("iptables-save -c")?);
        restore(&format!("-D FORWARD -j F{fault}\n-F F{fault}\n-X F{fault}\n"))?;
        self.shaper.remove(fault);
        Ok(packets)
    }
}

/// Returns the rules of a fault, for `iptables-restore`.
fn chain(fault: FaultId, ways: &[(Ipv4Net, Ipv4Net)], effect: Effect) -> String {
    // A packet that returns from the queue skips the remaining rules, so rules that drop or reject
    // come first.
    let (target, place) = match effect {
        Effect::Drop => ("-j DROP", "-I"),
        Effect::DropOver(mtu) => (&*format!("-m length ! --length 0:{mtu} -j DROP"), "-I"),
        Effect::Refuse => ("-p tcp -j REJECT --reject-with tcp-reset", "-I"),
        Effect::Shape(_) => ("-j NFQUEUE --queue-num 0 --queue-bypass", "-A"),
    };
    let mut rules = format!("-N F{fault}\n");
    for (from, to) in ways {
        let _ = writeln!(rules, "-A F{fault} -s {from} -d {to} {target}");
    }
    rules + &format!("{place} FORWARD -j F{fault}\n")
}

/// Applies rules atomically.
fn restore(rules: &str) -> anyhow::Result<()> {
    shell(&format!("iptables-restore --noflush <<END\n*filter\n{rules}COMMIT\nEND")).map(drop)
}

/// Adds up the counters of a fault's rules, which `iptables-save -c` prints as
/// `[packets:bytes] -A chain …`.
fn packets_of(fault: FaultId, saved: &str) -> u64 {
    let own = format!("] -A F{fault} ");
    let counters = saved.lines().filter(|line| line.contains(&own));
    counters.filter_map(|line| line.strip_prefix('[')?.split(':').next()?.parse::<u64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Node, Zone};

    #[test]
    fn one_way_cut_leaves_the_reverse_direction_open() {
        let both = Link::between(Place::Zone(Zone::A), vec![Place::Clients], Effect::Drop);
        let rules = |link: Link| chain(7, &link.ways(Plan::new(0)), link.effect);
        let back = "-A F7 -s 10.66.0.0/24 -d 10.66.1.0/24 -j DROP\n";
        let one_way = rules(Link { is_one_way: true, ..both.clone() });
        assert_eq!(
            one_way,
            "-N F7\n-A F7 -s 10.66.1.0/24 -d 10.66.0.0/24 -j DROP\n-I FORWARD -j F7\n"
        );
        assert_eq!(rules(both).replace(back, ""), one_way);
    }

    #[test]
    fn black_hole_passes_packets_up_to_its_size() {
        let (from, to) = (Place::Node(Node::A1), vec![Place::Node(Node::A2)]);
        let link = Link::between(from, to, Effect::DropOver(1420));
        let rules = chain(7, &link.ways(Plan::new(0)), link.effect);
        let rule = "-s 10.66.1.11/32 -d 10.66.1.12/32 -m length ! --length 0:1420 -j DROP\n";
        assert!(rules.contains(rule) && rules.ends_with("-I FORWARD -j F7\n"), "{rules}");
    }

    #[test]
    fn packets_of_other_faults_are_not_counted() {
        let saved = "[90:0] -A FORWARD -j F1\n[5:300] -A F1 -j DROP\n[6:9] -A F1 -j DROP\n[70:9] \
                     -A F12 -j DROP\n";
        assert_eq!(packets_of(1, saved), 11);
    }
}
