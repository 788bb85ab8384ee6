//! The agent: the process that loads the vendor's library.
//!
//! | file            | holds                                                               |
//! |-----------------|---------------------------------------------------------------------|
//! | `token.rs`      | the library, its sessions, the login, the handles of keys           |
//! | `queue.rs`      | whose job gets the next free session                                |
//! | `limiter.rs`    | how many jobs run at once in a token that computes on this machine  |
//! | `backlog.rs`    | where workers wait for a job and a permit                           |
//! | `worker.rs`     | a thread with one session: retries and failure classification       |
//! | `codes.rs`      | what return codes mean                                              |
//! | `operations.rs` | using keys, and the probe                                           |
//! | `objects.rs`    | creating, listing and destroying keys                                 |
//! | `templates.rs`  | the attributes of keys                                              |
//!
//! The main thread reads jobs and logs in on request. The agent exits when its socket closes, and
//! so with its node. If the main thread is inside the library, the agent exits at most about
//! [`LOGIN_GRACE`] after its node.

mod backlog;
mod codes;
mod gcm;
mod limiter;
mod objects;
mod operations;
mod queue;
mod templates;
mod token;
mod worker;

use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::parent_id;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use socket2::SockRef;

use self::queue::Task;
use self::token::{Login, Token};
use self::worker::Pool;
use crate::fault::Fault;
use crate::frames::Inbox;
use crate::outbox::{AT_ONCE, Outbox};
use crate::wire::{Job, JobOutput, Request};

/// How long a login may go on once the node is gone.
const LOGIN_GRACE: Duration = Duration::from_secs(10);
const PARENT_LOOK_EVERY: Duration = Duration::from_secs(1);

/// Does the jobs that come through the socket which is this process's standard input, until that
/// closes.
///
/// # Errors
/// Where the input is no open socket, or no thread can be started.
pub fn serve() -> io::Result<()> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    socket.peer_addr()?;
    let node = parent_id();
    // Fails where the node has ended already, so that the parent is another process.
    SockRef::from(&socket).send(&[])?;
    thread::Builder::new().spawn(move || end_after(node))?;
    let mut inbox = Inbox::new(socket.try_clone()?);
    let outbox = Arc::new(Outbox::new(socket));
    let pumped = Arc::clone(&outbox);
    thread::Builder::new().spawn(move || pumped.pump())?;
    while let Ok(Request { id, job: Job::Open(setup), .. }) = inbox.receive() {
        match Token::open(*setup) {
            Ok(token) => {
                respond(&outbox, id, Ok(JobOutput::Bytes(token.name.clone().into_bytes())));
                return dispatch(inbox, &Pool::new(token, outbox));
            }
            Err(fault) => respond(&outbox, id, Err(fault)),
        }
    }
    Ok(())
}

/// Ends an agent that has lost its node. Within the library, the main thread would not see the
/// socket close, and would keep the PIN and the HSM's sessions for as long as that hangs.
fn end_after(node: u32) {
    while parent_id() == node {
        thread::sleep(PARENT_LOOK_EVERY);
    }
    thread::sleep(LOGIN_GRACE);
    twinkeep_sysmem::process::end(1)
}

fn dispatch(mut inbox: Inbox, pool: &Arc<Pool>) -> io::Result<()> {
    let mut login = Login::new(&pool.token);
    let (mut has_workers, mut tasks) = (false, Vec::new());
    while let Ok(Request { id, within_ms, job, lane }) = inbox.receive() {
        match job {
            Job::PrepareLogin => {
                respond(&pool.outbox, id, login.prepare().map(|low| JobOutput::Number(low.into())))
            }
            Job::LogIn(pin) => {
                respond(&pool.outbox, id, login.log_in(pin).map(|()| JobOutput::Done))
            }
            job => {
                // Not before: where sessions are scarce, the login's comes first.
                if !std::mem::replace(&mut has_workers, true) {
                    pool.start()?;
                }
                let begin_by = Instant::now() + Duration::from_millis(within_ms);
                tasks.push(Task { id, lane, begin_by, job });
            }
        }
        // All of a read at once: workers that are woken for the first would keep this thread from
        // the rest.
        if !inbox.has_more() {
            pool.backlog.push(&mut tasks);
        }
    }
    // Closing its session could hang, and hold up the end of this process.
    std::mem::forget(login);
    Ok(())
}

fn respond(outbox: &Outbox, id: u64, result: Result<JobOutput, Fault>) {
    outbox.send(&(id, result), AT_ONCE);
}
