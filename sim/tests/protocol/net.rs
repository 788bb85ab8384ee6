//! The simulated network: gRPC calls without sockets, over links that can be cut.
//!
//! Requests and responses are delivered frame by frame, each after the link's latency. A frame in
//! flight on a cut link arrives if the link heals in time, as TCP would retransmit it. A connection
//! that stays cut for longer than its keep-alive allows is closed on both sides, with its calls.
//!
//! A link can also have a [`Defect`], which delays some frames. Pings queue behind such a frame, so
//! a call fails once the delay exceeds what its keep-alive allows.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tonic::body::Body;
use tonic::{ConnectError, Extensions, Status};
use tower::util::BoxCloneService;
use tower::{Service, ServiceExt};
use twinkeep_core::id::NodeId;
use twinkeep_raft::transport::{CallError, Channel, InvalidAddress};
use twinkeep_raft::{Timing, Transport};

use crate::clock::{now, sleep_to};
use crate::world::WITNESS;

/// The one-way latency between two machines, in milliseconds.
const LATENCY_MS: std::ops::Range<u64> = 1..4;
/// TCP's shortest retransmission timeout.
const RETRANSMIT_AFTER: Duration = Duration::from_millis(200);

/// The service that handles calls on a machine.
pub(crate) type Handler = BoxCloneService<Request<Body>, Response<Body>, Infallible>;

/// Which links are cut, each direction for itself, by which fault and since when.
#[derive(Default)]
struct Cuts(Vec<Cut>);

struct Cut {
    fault: u64,
    from: u64,
    to: u64,
    since: Duration,
}

impl Cuts {
    /// Returns since when a direction is cut.
    fn since(&self, from: u64, to: u64) -> Option<Duration> {
        let cuts = self.0.iter().filter(|cut| (cut.from, cut.to) == (from, to));
        cuts.map(|cut| cut.since).min()
    }
}

/// A partial failure of one direction of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Defect {
    /// Frames of more than this many bytes never arrive, as in an MTU black hole.
    SizeLimit(usize),
    /// This percentage of transmissions is lost, and retransmitted with exponential backoff.
    Loss(u32),
    Delay(Duration),
    /// Frames queue for a link of this many bytes per second.
    Throttle(u32),
}

struct DefectiveLink {
    fault: u64,
    way: (u64, u64),
    defect: Defect,
    /// When a throttled link has sent its queue.
    busy_until: Duration,
}

impl DefectiveLink {
    /// Returns how much later a frame arrives; `None` if that is after `limit`, or never.
    fn delay(&mut self, bytes: usize, limit: Duration, random: &mut StdRng) -> Option<Duration> {
        let delay = match self.defect {
            Defect::SizeLimit(bytes_max) => (bytes <= bytes_max).then_some(Duration::ZERO)?,
            Defect::Loss(percent) => {
                let losses = (0..8).take_while(|_| random.random_ratio(percent, 100)).count();
                RETRANSMIT_AFTER * ((1 << losses) - 1)
            }
            Defect::Delay(delay) => delay,
            Defect::Throttle(rate) => {
                let sending = Duration::from_secs(bytes as u64) / rate;
                let delay = self.busy_until.saturating_sub(now()) + sending;
                // A connection that is closed sends no more.
                self.busy_until = now() + delay.min(limit);
                delay
            }
        };
        (delay <= limit).then_some(delay)
    }
}

pub(crate) struct Net {
    servers: Mutex<BTreeMap<u64, (Handle, Handler)>>,
    cuts: Mutex<Cuts>,
    defects: Mutex<Vec<DefectiveLink>>,
    /// Notified whenever the cuts change.
    changed: watch::Sender<()>,
    random: Mutex<StdRng>,
    /// Added to the latency to and from the witness.
    witness_delay: Duration,
}

/// The node at the other end of a connection.
#[derive(Clone, Copy)]
struct Sender(NodeId);

impl Net {
    pub(crate) fn new(seed: u64, witness_delay: Duration) -> Arc<Self> {
        let random = Mutex::new(StdRng::seed_from_u64(seed));
        let (servers, cuts, defects, changed) = Default::default();
        Arc::new(Self { servers, cuts, defects, changed, random, witness_delay })
    }

    /// Reseeds the network's randomness.
    pub(crate) fn seed(&self, seed: u64) {
        *self.random.lock() = StdRng::seed_from_u64(seed);
    }

    /// Registers a machine's service.
    pub(crate) fn serve(&self, node: u64, handle: &Handle, handler: Handler) {
        self.servers.lock().insert(node, (handle.clone(), handler));
    }

    /// Refuses all calls to a machine.
    pub(crate) fn hang_up(&self, node: u64) {
        self.servers.lock().remove(&node);
    }

    /// Cuts the direction from some machines to others, on behalf of a fault.
    pub(crate) fn cut(&self, fault: u64, from: &[u64], to: &[u64]) {
        let mut cuts = self.cuts.lock();
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to))) {
            cuts.0.push(Cut { fault, from, to, since: now() });
        }
        drop(cuts);
        self.changed.send_replace(());
    }

    /// Cuts both ways between two sets of nodes.
    pub(crate) fn partition(&self, fault: u64, these: &[u64], those: &[u64]) {
        self.cut(fault, these, those);
        self.cut(fault, those, these);
    }

    /// Gives one direction of a link a defect, on behalf of a fault.
    pub(crate) fn damage(&self, fault: u64, way: (u64, u64), defect: Defect) {
        self.defects.lock().push(DefectiveLink { fault, way, defect, busy_until: now() });
    }

    /// Heals the links that a fault has cut or damaged.
    pub(crate) fn heal(&self, fault: u64) {
        self.defects.lock().retain(|link| link.fault != fault);
        self.cuts.lock().0.retain(|cut| cut.fault != fault);
        self.changed.send_replace(());
    }

    fn latency(&self, from: u64, to: u64) -> Duration {
        let latency = Duration::from_millis(self.random.lock().random_range(LATENCY_MS));
        if [from, to].contains(&WITNESS) { latency + self.witness_delay } else { latency }
    }

    fn cut_since(&self, from: u64, to: u64) -> Option<Duration> {
        self.cuts.lock().since(from, to)
    }

    /// Returns once a connection has been cut for `silence`.
    async fn broken(&self, one: u64, other: u64, silence: Duration) {
        let mut changed = self.changed.subscribe();
        loop {
            let since = self.cut_since(one, other).into_iter().chain(self.cut_since(other, one));
            match since.min() {
                Some(since) if now() >= since + silence => return,
                Some(since) => {
                    let _ =
                        tokio::time::timeout((since + silence) - now(), changed.changed()).await;
                }
                None => {
                    // The sender lives as long as this network.
                    let _ = changed.changed().await;
                }
            }
        }
    }

    /// Returns the delay that defects add to a frame; `None` if one of them exceeds `limit`.
    fn extra_delay(&self, way: (u64, u64), bytes: usize, limit: Duration) -> Option<Duration> {
        let (mut defects, mut random) = (self.defects.lock(), self.random.lock());
        let links = defects.iter_mut().filter(|link| link.way == way);
        links.map(|link| link.delay(bytes, limit, &mut random)).sum()
    }

    /// Waits until `bytes` that were sent at a moment have arrived.
    async fn arrival(
        &self,
        (from, to): (u64, u64),
        (sent, bytes): (Duration, usize),
        silence: Duration,
    ) -> Result<(), Status> {
        let Some(delay) = self.extra_delay((from, to), bytes, silence) else {
            sleep_to(sent + silence).await;
            return Err(lost());
        };
        sleep_to(sent + self.latency(from, to) + delay).await;
        let mut changed = self.changed.subscribe();
        let healed = async {
            while self.cut_since(from, to).is_some() {
                let _ = changed.changed().await;
            }
        };
        tokio::select! {
            biased;
            () = healed => Ok(()),
            () = self.broken(from, to, silence) => Err(lost()),
        }
    }

    /// Makes sure that there is a connection.
    async fn connect(&self, from: u64, to: u64, limit: Duration) -> Result<(), CallError> {
        let refused = |why: &str| CallError(ConnectError(why.into()).into());
        let is_cut = || self.cut_since(from, to).or(self.cut_since(to, from)).is_some();
        if is_cut() {
            let mut changed = self.changed.subscribe();
            let healed = async {
                while is_cut() {
                    let _ = changed.changed().await;
                }
            };
            let healed = tokio::time::timeout(limit, healed).await;
            healed.map_err(|_| refused("nobody answers"))?;
            sleep_to(now() + 2 * self.latency(from, to)).await;
        }
        if self.servers.lock().contains_key(&to) {
            return Ok(());
        }
        sleep_to(now() + 2 * self.latency(from, to)).await;
        Err(refused("connection refused"))
    }
}

fn lost() -> Status {
    Status::unavailable("the connection is lost")
}

fn broken_off() -> CallError {
    CallError(lost().into())
}

/// A frame of a message on its way; `None` for the end.
type Sent = (Duration, Option<Result<Frame<Bytes>, Status>>);

/// Sends a message frame by frame from the machine that runs this.
async fn send(mut body: Body, frames: mpsc::UnboundedSender<Sent>) {
    loop {
        let frame = body.frame().await;
        let is_last = !matches!(frame, Some(Ok(_)));
        if frames.send((now(), frame)).is_err() || is_last {
            return;
        }
    }
}

/// Receives a message, on the machine that reads from this.
fn receive(
    net: Arc<Net>,
    (from, to): (u64, u64),
    silence: Duration,
    frames: mpsc::UnboundedReceiver<Sent>,
) -> Body {
    let frames = futures::stream::unfold(Some((net, frames)), move |state| async move {
        let (net, mut frames) = state?;
        let sent = tokio::select! {
            biased;
            sent = frames.recv() => sent,
            () = net.broken(from, to, silence) => None,
        };
        // A sender that is gone has not ended the message properly.
        let Some((sent, frame)) = sent else { return Some((Err(lost()), None)) };
        let data = frame.iter().flatten().filter_map(Frame::data_ref);
        let bytes = data.map(Bytes::len).sum();
        if let Err(lost) = net.arrival((from, to), (sent, bytes), silence).await {
            return Some((Err(lost), None));
        }
        match frame? {
            Ok(frame) => Some((Ok(frame), Some((net, frames)))),
            Err(status) => Some((Err(status), None)),
        }
    });
    Body::new(StreamBody::new(frames))
}

/// Calls one machine from another.
#[derive(Clone)]
struct Caller {
    net: Arc<Net>,
    from: NodeId,
    to: NodeId,
    /// How long the connection survives a cut.
    silence: Duration,
    connect_limit: Duration,
}

impl Caller {
    async fn ask(self, request: Request<Body>) -> Result<Response<Body>, CallError> {
        let Self { net, from: sender, to, silence, connect_limit } = self;
        let (from, to) = (sender.get(), to.get());
        net.connect(from, to, connect_limit).await?;
        let (mut head, body) = request.into_parts();
        head.extensions.insert(Sender(sender));
        let (frames, asked) = mpsc::unbounded_channel();
        tokio::spawn(send(body, frames));
        let (answer, answered) = oneshot::channel();
        let there = Arc::clone(&net);
        let (handle, handler) = net.servers.lock().get(&to).cloned().ok_or_else(broken_off)?;
        handle.spawn(async move {
            let request = Request::from_parts(head, receive(there, (from, to), silence, asked));
            let response = match handler.oneshot(request).await {
                Ok(response) => response,
                Err(never) => match never {},
            };
            let (head, body) = response.into_parts();
            let (frames, receiver) = mpsc::unbounded_channel();
            if answer.send((now(), head, receiver)).is_ok() {
                send(body, frames).await;
            }
        });
        let answered = tokio::select! {
            biased;
            answered = answered => answered.ok(),
            () = net.broken(from, to, silence) => None,
        };
        let (sent, head, frames) = answered.ok_or_else(broken_off)?;
        net.arrival((to, from), (sent, 0), silence).await.map_err(|lost| CallError(lost.into()))?;
        Ok(Response::from_parts(head, receive(net, (to, from), silence, frames)))
    }
}

impl Service<Request<Body>> for Caller {
    type Response = Response<Body>;
    type Error = CallError;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, CallError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), CallError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().ask(request))
    }
}

/// A machine's end of the network.
pub(crate) struct Port {
    pub(crate) net: Arc<Net>,
    pub(crate) node: NodeId,
    pub(crate) timing: Timing,
}

impl Transport for Port {
    fn channel(&self, node: NodeId, _: &str) -> Result<Channel, InvalidAddress> {
        let (net, from) = (Arc::clone(&self.net), self.node);
        let silence = self.timing.dead_connection();
        Ok(BoxCloneService::new(Caller {
            net,
            from,
            to: node,
            silence,
            connect_limit: self.timing.connect,
        }))
    }

    fn peer(&self, connection: &Extensions) -> Option<NodeId> {
        connection.get::<Sender>().map(|Sender(node)| *node)
    }
}
