//! Delay, jitter, loss, reordering, duplication and bandwidth, for packets that the kernel hands
//! over by NFQUEUE.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use ipnet::Ipv4Net;
use nfq::{Message, Queue, Verdict};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};

use crate::testbed::FaultId;

/// The resolution of packet delays.
const TICK: Duration = Duration::from_micros(500);
/// The extra delay of a reordered packet.
const OVERTAKEN_BY: Duration = Duration::from_millis(15);
/// Longest queueing delay on a rate-limited link. Later packets are dropped, as by a full buffer.
const BACKLOG_MAX: Duration = Duration::from_millis(500);
/// The protocol of sockets that send whole packets, with their headers (`raw(7)`).
const IPPROTO_RAW: i32 = 255;
/// Most packets that are held back.
const HELD_MAX: u32 = 16_384;

/// What a link does to each packet, in each direction. The default is nothing.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Shape {
    pub(crate) delay: Duration,
    /// The maximum random extra delay; packets stay in order.
    pub(crate) jitter: Duration,
    pub(crate) loss_percent: u32,
    pub(crate) reorder_percent: u32,
    pub(crate) duplicate_percent: u32,
    /// Kilobits a second; 0 for no limit.
    pub(crate) kbit_s: u32,
}

/// The links that are shaped now.
#[derive(Clone, Default)]
pub(super) struct Shaper(Arc<Mutex<Vec<Direction>>>);

/// One direction of a link.
struct Direction {
    fault: FaultId,
    from: Ipv4Net,
    to: Ipv4Net,
    shape: Shape,
    random: StdRng,
    /// When the link has sent all queued packets.
    free_at: Instant,
    /// When the last packet in order leaves.
    last_at: Instant,
}

/// When and how often a packet is delivered.
#[derive(Clone, Copy, Debug)]
struct Delivery {
    leaves_at: Instant,
    is_doubled: bool,
}

impl Shaper {
    /// Binds the queue, and serves it in a thread. If that thread fails, the process exits: faults
    /// must not stop silently.
    pub(super) fn start() -> anyhow::Result<Self> {
        let mut queue = Queue::open().context("the kernel has no NFQUEUE")?;
        queue.bind(0).context("the kernel has no NFQUEUE")?;
        queue.set_queue_max_len(0, HELD_MAX)?;
        let raw = Socket::new(Domain::IPV4, Type::RAW, Some(IPPROTO_RAW.into()))?;
        let shaper = Self::default();
        let own = shaper.clone();
        std::thread::spawn(move || {
            let Err(error) = own.pass(&mut queue, &raw);
            eprintln!("the router's queue has failed: {error}");
            std::process::exit(1);
        });
        Ok(shaper)
    }

    pub(super) fn add(&self, fault: FaultId, ways: &[(Ipv4Net, Ipv4Net)], shape: Shape) {
        let now = Instant::now();
        self.0.lock().extend(ways.iter().zip(0..).map(|(&(from, to), number)| {
            let random = StdRng::seed_from_u64(fault ^ (number << 48));
            Direction { fault, from, to, shape, random, free_at: now, last_at: now }
        }));
    }

    pub(super) fn remove(&self, fault: FaultId) {
        self.0.lock().retain(|way| way.fault != fault);
    }

    fn pass(&self, queue: &mut Queue, raw: &Socket) -> std::io::Result<std::convert::Infallible> {
        let mut held: BTreeMap<(Instant, u32), (Message, bool)> = BTreeMap::new();
        loop {
            while let Some(first) =
                held.first_entry().filter(|first| first.key().0 <= Instant::now())
            {
                let (mut packet, is_doubled) = first.remove();
                if is_doubled {
                    send_copy(raw, packet.get_payload());
                }
                packet.set_verdict(Verdict::Accept);
                queue.verdict(packet)?;
            }
            queue.set_nonblocking(!held.is_empty());
            let mut packet = match queue.recv() {
                Ok(packet) => packet,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    std::thread::sleep(TICK);
                    continue;
                }
                Err(error) => return Err(error),
            };
            match self.fate(packet.get_payload(), Instant::now()) {
                Some(Delivery { leaves_at, is_doubled }) => {
                    held.insert((leaves_at, packet.get_packet_id()), (packet, is_doubled));
                }
                None => {
                    packet.set_verdict(Verdict::Drop);
                    queue.verdict(packet)?;
                }
            }
        }
    }

    /// Passes a packet through each shaped link that it matches. Returns `None` if the packet is
    /// lost.
    fn fate(&self, packet: &[u8], now: Instant) -> Option<Delivery> {
        let (from, to) = addresses(packet)?;
        let mut ways = self.0.lock();
        let mut own =
            ways.iter_mut().filter(|way| way.from.contains(&from) && way.to.contains(&to));
        own.try_fold(Delivery { leaves_at: now, is_doubled: false }, |fate, way| {
            way.carry(fate, packet.len())
        })
    }
}

impl Direction {
    fn carry(&mut self, so_far: Delivery, bytes: usize) -> Option<Delivery> {
        let Self { shape, random, .. } = self;
        let begins_at = self.free_at.max(so_far.leaves_at);
        if random.random_ratio(shape.loss_percent, 100)
            || begins_at > so_far.leaves_at + BACKLOG_MAX
        {
            return None;
        }
        let sending_us = (8_000 * bytes as u64).checked_div(shape.kbit_s.into()).unwrap_or(0);
        self.free_at = begins_at + Duration::from_micros(sending_us);
        let jitter = shape.jitter.mul_f64(random.random());
        self.last_at = self.last_at.max(self.free_at + shape.delay + jitter);
        let is_overtaken = random.random_ratio(shape.reorder_percent, 100);
        Some(Delivery {
            leaves_at: self.last_at + if is_overtaken { OVERTAKEN_BY } else { Duration::ZERO },
            is_doubled: so_far.is_doubled || random.random_ratio(shape.duplicate_percent, 100),
        })
    }
}

/// Returns source and destination of an IPv4 packet (RFC 791, 3.1).
fn addresses(packet: &[u8]) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let at = |offset: usize| Some(Ipv4Addr::from(*packet.get(offset..)?.first_chunk::<4>()?));
    Some((at(12)?, at(16)?))
}

fn send_copy(raw: &Socket, packet: &[u8]) {
    if let Some((_, to)) = addresses(packet) {
        // Losing a duplicate is harmless.
        let _ = raw.send_to(packet, &SocketAddrV4::new(to, 0).into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Sends a thousand packets of a kilobit, one per millisecond. Returns those that arrive, each
    /// with its send time.
    fn through(shape: Shape) -> Vec<(Instant, Delivery)> {
        let shaper = Shaper::default();
        shaper.add(1, &[(Ipv4Net::default(), Ipv4Net::default())], shape);
        let began = Instant::now();
        let sent = (0..1000).map(|number| began + number * MS);
        sent.filter_map(|at| Some((at, shaper.fate(&[0; 125], at)?))).collect()
    }

    fn is_in_order(packets: &[(Instant, Delivery)]) -> bool {
        packets.is_sorted_by_key(|(_, fate)| fate.leaves_at)
    }

    #[test]
    fn jitter_keeps_the_order_and_reordering_does_not() {
        let late = through(Shape { delay: 20 * MS, jitter: 10 * MS, ..Shape::default() });
        assert!(
            late.iter().all(|(sent, fate)| (20 * MS..=30 * MS).contains(&(fate.leaves_at - *sent)))
        );
        assert!(late.len() == 1000 && is_in_order(&late));
        assert!(!is_in_order(&through(Shape { reorder_percent: 5, ..Shape::default() })));
    }

    #[test]
    fn loss_and_duplication_rates_are_as_configured() {
        let arrived =
            through(Shape { loss_percent: 30, duplicate_percent: 50, ..Shape::default() });
        assert!((650..750).contains(&arrived.len()), "{}", arrived.len());
        let doubled = arrived.iter().filter(|(_, fate)| fate.is_doubled).count();
        assert!((300..400).contains(&doubled), "{doubled}");
    }

    #[test]
    fn throttled_link_carries_its_rate_plus_its_buffer() {
        let arrived = through(Shape { kbit_s: 100, ..Shape::default() }).len();
        assert!((148..=152).contains(&arrived), "{arrived}");
    }
}
