use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use twinkeep_core::id::{ClusterId, Epoch, Incarnation, NodeId};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::signing::Purpose;
use twinkeep_state::command::{Command, SignedBatch};
use twinkeep_testkit::clock::ManualClock;

use super::*;

struct TestSigner {
    is_sealed: AtomicBool,
    panics: AtomicBool,
    /// The epoch that it reports, and the one that it then signs in.
    epochs: Mutex<(Epoch, Epoch)>,
}

impl CommandSigner for TestSigner {
    fn sign(&self, purpose: Purpose, _: &[u8]) -> Option<(Epoch, [u8; 64])> {
        assert_eq!(purpose, Purpose::Command);
        assert!(!self.panics.swap(false, Ordering::Relaxed));
        (!self.is_sealed()).then_some((self.epochs.lock().1, [7; 64]))
    }

    fn epoch(&self) -> Option<Epoch> {
        Some(self.epochs.lock().0)
    }

    fn is_sealed(&self) -> bool {
        self.is_sealed.load(Ordering::Relaxed)
    }
}

/// A slow leader that returns an outcome for each command.
#[derive(Default)]
struct Leader {
    batches: Mutex<Vec<Batch>>,
    response: Mutex<Option<Result<Proposed, ProposeError>>>,
}

impl Proposer for Arc<Leader> {
    fn replicated_ms(&self) -> UnixMs {
        0
    }

    async fn propose(&self, batch: Bytes, _: Instant) -> Result<Proposed, ProposeError> {
        let batch = SignedBatch::from_bytes(&batch).unwrap().batch;
        let batch = Batch::from_bytes(&batch).unwrap();
        let count = batch.commands.len();
        self.batches.lock().push(batch);
        tokio::time::sleep(Duration::from_millis(50)).await;
        let outcomes = vec![Outcome::Applied(Applied::Cluster); count];
        self.response.lock().clone().unwrap_or(Ok(Proposed {
            index: 9,
            outcomes,
            durability: None,
        }))
    }
}

fn clock_command(unix_ms: u64) -> Proposal {
    Proposal::new(None, Command::Clock { unix_ms })
}

fn queue(leader: &Arc<Leader>) -> (ProposalQueue, Arc<TestSigner>) {
    let me = NodeIdentity {
        cluster: ClusterId::from_bytes([1; 16]),
        incarnation: Incarnation::FIRST,
        node: NodeId::FIRST,
    };
    let epochs = Mutex::new((Epoch::FIRST, Epoch::FIRST));
    let signer = Arc::new(TestSigner { is_sealed: false.into(), panics: false.into(), epochs });
    let clock = Arc::new(ManualClock::at(0, 1_000));
    (ProposalQueue::start(Arc::clone(leader), me, signer.clone(), clock), signer)
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

async fn propose_many(queue: &ProposalQueue, count: u64) -> Vec<Result<CommandResult, QueueError>> {
    let calls = (0..count).map(|n| queue.propose(clock_command(n), soon()));
    futures::future::join_all(calls).await
}

#[tokio::test(start_paused = true)]
async fn commands_accumulate_while_batches_are_in_flight() {
    let leader = Arc::new(Leader::default());
    let (queue, _) = queue(&leader);
    for decided in propose_many(&queue, 600).await {
        assert_eq!(decided.unwrap().index, 9);
    }
    let batches = leader.batches.lock();
    assert!(batches.len() < 20, "{} batches", batches.len());
    assert!(batches.iter().all(|batch| batch.commands.len() <= Batch::COMMANDS_MAX));
    assert!(batches.iter().all(|batch| batch.not_after_ms == 1_000 + Batch::TTL_MS));
    let mut seen: Vec<_> = batches.iter().flat_map(|b| b.commands.clone()).collect();
    seen.sort_by_key(|p| if let Command::Clock { unix_ms } = p.command { unix_ms } else { 0 });
    assert_eq!(seen, (0..600).map(clock_command).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_single_command_does_not_wait() {
    let leader = Arc::new(Leader::default());
    let (queue, _) = queue(&leader);
    let begun = Instant::now();
    queue.propose(clock_command(1), soon()).await.unwrap();
    assert!(begun.elapsed() < Duration::from_millis(500));
    assert_eq!(leader.batches.lock().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_refused_batch_refuses_each_of_its_commands() {
    let leader = Arc::new(Leader::default());
    let refused = Outcome::Refused(Refusal::Unsigned);
    *leader.response.lock() = Some(Ok(Proposed {
        index: 3,
        outcomes: vec![refused.clone()],
        durability: Some(Durability::EveryZone),
    }));
    let (queue, _) = queue(&leader);
    for decided in propose_many(&queue, 20).await {
        assert_eq!(
            decided.unwrap(),
            CommandResult {
                index: 3,
                outcome: refused.clone(),
                durability: Some(Durability::EveryZone)
            }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_sealed_node_proposes_nothing() {
    let leader = Arc::new(Leader::default());
    let (queue, signer) = queue(&leader);
    signer.is_sealed.store(true, Ordering::Relaxed);
    assert_eq!(queue.propose(clock_command(1), soon()).await, Err(QueueError::Sealed));
    assert!(leader.batches.lock().is_empty());
    signer.is_sealed.store(false, Ordering::Relaxed);
    queue.propose(clock_command(1), soon()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_is_reported_to_every_caller() {
    let leader = Arc::new(Leader::default());
    *leader.response.lock() = Some(Err(ProposeError::Timeout));
    let (queue, _) = queue(&leader);
    for decided in propose_many(&queue, 20).await {
        assert_eq!(decided, Err(QueueError::Propose(ProposeError::Timeout)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_deadline_that_passes_in_flight_leaves_the_outcome_unknown() {
    let leader = Arc::new(Leader::default());
    let (queue, _) = queue(&leader);
    let deadline = Instant::now() + Duration::from_millis(10);
    let decided = queue.propose(clock_command(1), deadline).await;
    assert_eq!(decided, Err(QueueError::Propose(ProposeError::Timeout)));
}

#[tokio::test(start_paused = true)]
async fn command_is_never_signed_in_another_epoch() {
    let leader = Arc::new(Leader::default());
    let (queue, signer) = queue(&leader);
    let (old, new) = (Epoch::FIRST, Epoch::new(2).unwrap());
    // The switch comes between reading the epoch and signing.
    *signer.epochs.lock() = (old, new);
    let raced = queue.propose_in(old, clock_command(1), soon()).await;
    assert_eq!(raced, Err(QueueError::EpochChanged));

    *signer.epochs.lock() = (new, new);
    let (outdated, current) = tokio::join!(
        queue.propose_in(old, clock_command(2), soon()),
        queue.propose_in(new, clock_command(3), soon()),
    );
    assert_eq!(outdated, Err(QueueError::EpochChanged));
    current.unwrap();
    let proposed: Vec<_> = leader.batches.lock().iter().flat_map(|b| b.commands.clone()).collect();
    assert_eq!(proposed, [clock_command(3)]);
}

#[tokio::test(start_paused = true)]
async fn panic_while_signing_fails_only_that_batch() {
    let (queue, signer) = queue(&Arc::default());
    signer.panics.store(true, Ordering::Relaxed);
    queue.propose(clock_command(1), soon()).await.unwrap_err();
    assert_eq!(queue.propose(clock_command(2), soon()).await.unwrap().index, 9);
}
