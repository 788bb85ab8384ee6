//! Workers. Each has one thread, and one session while the token has room for it.

use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use parking_lot::Mutex;
use twinkeep_sysmem::time_slice;

use super::backlog::Backlog;
use super::limiter::JobLimiter;
use super::queue::Task;
use super::token::{Session, Token};
use crate::fault::{Fault, Kind};
use crate::outbox::Outbox;
use crate::wire::{Job, JobOutput, Operation, WORKERS_NOTICE, unexpected_output};

/// How long a worker goes without a session once the token has had no room for it.
const REST: Duration = Duration::from_secs(1);
/// How often a job must fail again after a passed probe before throttling is ruled out. If calls
/// are throttled independently, at any rate, a valid ciphertext does so in at most one round of
/// four.
const THROTTLING_ROUNDS: u32 = 8;

pub(super) struct Pool {
    pub(super) token: Token,
    pub(super) backlog: Backlog,
    /// The way to the node.
    pub(super) outbox: Arc<Outbox>,
    /// Workers that take tasks: once started never none, so that each task gets an answer.
    active: Mutex<u32>,
}

impl Pool {
    pub(super) fn new(token: Token, outbox: Arc<Outbox>) -> Arc<Self> {
        let limiter = JobLimiter::of(&token.quirks);
        Arc::new(Self { token, backlog: Backlog::new(limiter), outbox, active: Mutex::new(0) })
    }

    pub(super) fn start(self: &Arc<Self>) -> io::Result<()> {
        self.grow(self.token.workers);
        for _ in 0..self.token.workers {
            let pool = Arc::clone(self);
            thread::Builder::new().spawn(move || Worker { pool: &pool, session: None }.run())?;
        }
        Ok(())
    }

    /// Lets a worker stop taking tasks, unless it is the last one.
    fn shrink(&self) -> bool {
        self.resize(|active| (active - 1).max(1))
    }

    fn grow(&self, workers: u32) {
        self.resize(|active| active + workers);
    }

    /// Returns whether the number has changed. The node is told, under the lock and so in order:
    /// only by it can it tell a job that waits behind the making of a key from one that hangs.
    fn resize(&self, to: impl FnOnce(u32) -> u32) -> bool {
        let mut active = self.active.lock();
        let before = *active;
        *active = to(before);
        let has_changed = *active != before;
        if has_changed {
            super::respond(&self.outbox, WORKERS_NOTICE, Ok(JobOutput::Number(*active)));
        }
        has_changed
    }

    fn active(&self) -> u32 {
        *self.active.lock()
    }
}

struct Worker<'a> {
    pool: &'a Pool,
    session: Option<Session<'a>>,
}

impl<'a> Worker<'a> {
    fn run(mut self) {
        // The node's short time slice is inherited, and would make workers preempt each other
        // inside the library's locks.
        // Where the kernel refuses this, it has refused those too.
        let _ = time_slice::reset();
        // Kept from one task to the next; during a rest it runs out.
        let mut permit = None;
        loop {
            if self.session().is_err() {
                self.rest();
            }
            let Task { id, begin_by, job, .. } = self.pool.backlog.pop(&mut permit);
            if Instant::now() > begin_by {
                let late = Kind::Throttled.fault("no session was free in time");
                super::respond(&self.pool.outbox, id, Err(late));
                continue;
            }
            let result = self.serve(&job);
            let is_throttled = result.as_ref().is_err_and(|fault| fault.kind == Kind::Throttled);
            self.pool.outbox.send(&(id, result), self.pool.backlog.batch_size());
            // No room for another key says nothing of sessions.
            if is_throttled && !job.is_heavy() {
                self.rest();
            }
        }
    }

    /// Gives the token this worker's session back, until it has room again.
    fn rest(&mut self) {
        if !self.pool.shrink() {
            return;
        }
        self.session = None;
        while self.session.is_none() {
            thread::sleep(REST);
            self.session = self.pool.token.session().ok();
        }
        self.pool.grow(1);
    }

    fn session(&mut self) -> Result<&Session<'a>, Fault> {
        let session = match self.session.take() {
            Some(session) => session,
            // To callers a token without sessions is one that is gone: they are better off in the
            // other zone.
            None => self.pool.token.session().map_err(|fault| Kind::Device.fault(fault))?,
        };
        Ok(self.session.insert(session))
    }

    /// Does a job, in another session if its own has died. Every job may be repeated: those that
    /// make a key look for it first.
    fn serve(&mut self, job: &Job) -> Result<JobOutput, Fault> {
        let _same_login = self.pool.token.same_login.read();
        match self.attempt(job) {
            Err(fault) if fault.kind == Kind::SessionLost => self.attempt(job),
            // Fewer sessions have not helped, and the token has no room even for the probe: callers
            // are better off elsewhere.
            Err(fault) if fault.kind == Kind::Throttled && self.pool.active() == 1 => {
                let kind =
                    if self.session()?.deep_probe().is_ok() { fault.kind } else { Kind::Device };
                Err(kind.fault(fault))
            }
            result => result,
        }
    }

    fn attempt(&mut self, job: &Job) -> Result<JobOutput, Fault> {
        let pool = self.pool;
        let session = self.session()?;
        let work = || work(pool, session, job);
        let result = work().or_else(|fault| classify_failure(session, job, fault, work));
        if let Err(Fault { kind: Kind::SessionLost | Kind::SessionBusy | Kind::Bug, .. }) = result {
            self.session = None;
            pool.token.forget_handles();
        }
        result
    }
}

fn work(pool: &Pool, session: &Session<'_>, job: &Job) -> Result<JobOutput, Fault> {
    match job {
        Job::Use { key, operation, data } => {
            session.operate(*key, operation, data).map(JobOutput::Bytes)
        }
        Job::Probe => session.deep_probe().map(|()| JobOutput::Done),
        Job::Generate(new) => session.generate(new).map(JobOutput::Bytes),
        Job::Unwrap(new, wrapped_material) => {
            session.import(new, wrapped_material).map(|()| JobOutput::Done)
        }
        Job::List(instance) => session.list(*instance).map(JobOutput::Objects),
        Job::Destroy { id, label } => session.destroy(*id, label).map(|()| JobOutput::Done),
        Job::Find(key) => session.check_present(*key).map(|()| JobOutput::Done),
        Job::RsaBitsMax => pool.token.rsa_bits_max().map(JobOutput::Number),
        Job::Open(_) | Job::PrepareLogin | Job::LogIn(_) => Err(unexpected_output()),
    }
}

/// Finds out who is to blame where a code does not say: SoftHSM answers a wrong tag as it does a
/// broken disk, and a token that is gone or logged out has no keys.
///
/// The token is, if it fails the probe. The data is, if the job fails alike before and after a
/// probe that passed, and as bad data does. Anything else is told as a failure of the HSM, but is
/// not held against it.
fn classify_failure(
    session: &Session<'_>,
    job: &Job,
    first: Fault,
    again: impl Fn() -> Result<JobOutput, Fault>,
) -> Result<JobOutput, Fault> {
    let Some(known) = &session.token.known else { return Err(first) };
    let is_like_bad_data = match job {
        Job::Use { operation: Operation::Open(_), .. } => {
            first.text.strip_prefix("C_Decrypt ") == Some(&known.bad_tag_code)
        }
        // Whatever the code: telling two causes apart would be Manger's oracle (CRYPTO 2001).
        Job::Use { operation: Operation::DecryptOaep(_), .. } => {
            first.text.starts_with("C_Decrypt ")
        }
        Job::Unwrap(..) => first.text.starts_with("C_UnwrapKey "),
        _ => false,
    };
    let needs_probe = match first.kind {
        Kind::Device | Kind::NotFound | Kind::StaleHandle => true,
        Kind::Unsupported => is_like_bad_data,
        // The same way, so that time does not tell the causes apart either.
        Kind::Data => !matches!(job, Job::Use { operation: Operation::Open(_), .. }),
        _ => first.is_ambiguous_throttling(),
    };
    if !needs_probe {
        return Err(first);
    }
    // Bad data takes the same number of rounds whatever its code.
    let may_be_throttled = first.is_ambiguous_throttling()
        || (is_like_bad_data && session.token.quirks.throttles_ambiguously());
    let rounds = if may_be_throttled { THROTTLING_ROUNDS } else { 1 };
    for _ in 0..rounds {
        session.check_token()?;
        match again() {
            Err(next) if next == first => {}
            Err(next) if next.kind == Kind::Device => return Err(Kind::Isolated.fault(next)),
            result => return result,
        }
    }
    Err(match first.kind {
        Kind::Device | Kind::Throttled | Kind::Unsupported if is_like_bad_data => {
            Kind::Data.fault(first)
        }
        Kind::Device | Kind::Throttled => Kind::Isolated.fault(first),
        _ => first,
    })
}
