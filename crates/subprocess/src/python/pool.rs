//! The Python processes that a component's tasks in one slot share.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use squall::metrics::Counter;
use squall::{BoltContext, HealthReporter, Severity, TaskId, Value};

use super::batch::Request;
use super::child::{Child, ChildError, Launcher, RESTARTED, RESTARTED_ADVICE, Spec};
use super::policy::Share;
use super::turns::Turns;

/// The attempts to start a process that dies while it loads the script.
const START_ATTEMPTS: u32 = 3;
/// The number of successful rows that are kept for probes.
const KEPT_SUCCESSES: usize = 8;

/// The items of a reply, or the error of a child that has crashed or hung.
pub(super) type CallResult = Result<Arc<[Value]>, ChildError>;

/// Idle children. A task takes one for each request, and starts another if none is idle.
struct Pool {
    launcher: Launcher,
    idle: Mutex<Vec<Child>>,
    /// The number of rows for which one child can call the function at once.
    calls_at_once: usize,
    turns: Mutex<Turns>,
    turn_ended: Condvar,
    /// Recent rows and timers that have succeeded. They run different code, so neither can stand for the other.
    last_successes: Mutex<[VecDeque<Arc<Request>>; 2]>,
}

/// The permission to use one process for one request.
struct Turn<'a>(&'a Pool);

impl Pool {
    fn wait_for_turn(&self) -> Turn<'_> {
        let mut turns = self.turns.lock();
        let ticket = turns.ticket();
        self.turn_ended.wait_while(&mut turns, |turns| !turns.may_run(ticket));
        Turn(self)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.turns.lock().finish();
        self.0.turn_ended.notify_all();
    }
}

/// Holds a pool for as long as one of its tasks does.
#[derive(Default)]
pub(super) struct SharedPool(Mutex<Weak<Pool>>);

/// One task's use of a pool.
pub(super) struct Client {
    pool: Arc<Pool>,
    task: TaskId,
    health: HealthReporter,
    restarts: Counter,
}

impl SharedPool {
    /// Joins the pool. The first task starts a child, so that a broken script fails before any row is read.
    pub fn open(&self, name: &str, spec: &Arc<Spec>, context: &BoltContext<'_>) -> Result<Client, ChildError> {
        let mut shared = self.0.lock();
        let pool = if let Some(pool) = shared.upgrade() {
            pool
        } else {
            let launcher = Launcher::new(name, Arc::clone(spec), context.logger())?;
            let child = launcher.start()?;
            Arc::new(Pool {
                launcher,
                calls_at_once: child.calls_at_once,
                idle: Mutex::new(vec![child]),
                turns: Mutex::default(),
                turn_ended: Condvar::new(),
                last_successes: Mutex::default(),
            })
        };
        *shared = Arc::downgrade(&pool);
        Ok(Client {
            pool,
            task: context.task(),
            health: context.health(),
            restarts: context.counter("python_restarts"),
        })
    }
}

impl Client {
    /// Sends a request to a child. An error that another child would repeat is fatal, and fails the outer result.
    pub fn call(&self, request: &Request) -> squall::Result<CallResult> {
        let _turn = self.pool.wait_for_turn();
        let mut child = self.child().map_err(|error| self.fatal(&error))?;
        let error = match child.call(&request.message) {
            Ok(reply) => {
                self.pool.idle.lock().push(child);
                return Ok(Ok(reply));
            }
            Err(error) => error,
        };
        // The other children may have been killed too, and each would count as another crash on this row.
        let others = std::mem::take(&mut *self.pool.idle.lock());
        drop(others);
        if error.is_lost() { Ok(Err(error)) } else { Err(self.fatal(&error)) }
    }

    /// Sends each request to a child of its own, all at once.
    pub fn call_all(&self, requests: &[Request]) -> squall::Result<Vec<CallResult>> {
        let Some((first, others)) = requests.split_first() else { return Ok(Vec::new()) };
        std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for request in others {
                let builder = std::thread::Builder::new().name("squall-python".to_owned());
                threads.push(builder.spawn_scoped(scope, || self.call(request))?);
            }

            let mut results = vec![self.call(first)];
            for thread in threads {
                results.push(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
            }
            results.into_iter().collect()
        })
    }

    /// Records that this task has rows, and returns the number of processes among which to divide them.
    pub fn processes(&self, share: Share, is_slow: bool) -> usize {
        self.pool.turns.lock().processes(self.task, share, Arc::strong_count(&self.pool), is_slow, Instant::now())
    }

    /// Returns the number of rows for which one process can call the function at once.
    pub fn calls_at_once(&self) -> usize {
        self.pool.calls_at_once
    }

    /// Returns the last successful row of each recent reply, newest first.
    pub fn last_successes(&self, is_timer: bool) -> VecDeque<Arc<Request>> {
        self.pool.last_successes.lock()[usize::from(is_timer)].clone()
    }

    pub fn add_success(&self, is_timer: bool, request: Request) {
        let successes = &mut self.pool.last_successes.lock()[usize::from(is_timer)];
        successes.truncate(KEPT_SUCCESSES - 1);
        successes.push_front(Arc::new(request));
    }

    pub fn report_restart(&self, error: &ChildError) {
        self.restarts.increment();
        self.health.raise(Severity::Amber, RESTARTED, &format!("{error}, and was restarted"), RESTARTED_ADVICE);
    }

    fn child(&self) -> Result<Child, ChildError> {
        let idle = self.pool.idle.lock().pop();
        let mut child = idle.map_or_else(|| self.pool.launcher.start(), Ok);
        for _ in 1..START_ATTEMPTS {
            let Some(error) = child.as_ref().err().filter(|error| error.is_lost()) else { break };
            self.report_restart(error);
            child = self.pool.launcher.start();
        }
        child
    }

    fn fatal(&self, error: &ChildError) -> squall::Failure {
        self.health.fatal(&error.to_string());
        error.to_string().into()
    }
}
