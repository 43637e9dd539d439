//! Takes a batch of rows through a pool's processes, until each row has a result or is rejected.
//!
//! A batch is sent in rounds. Each round divides the unfinished rows among the processes that the task may use. A row
//! that fails with a transient error is held: it is sent alone until it succeeds, or until [`Hold`] finds it at fault.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use squall::metrics::Counter;
use squall::{BoltContext, HealthReporter, Result, Sleeper, Value};

use super::batch::{Answer, Crashes, Failure, Outcome, Reply, Request};
use super::child::{ChildError, Spec, malformed};
use super::hold::{Hold, Step};
use super::policy::{CallPolicy, Share};
use super::pool::{Client, SharedPool};
use super::probe::{Candidate, Probed, Probes, Service};

/// A round that takes this long is worth dividing among more processes.
const SLOW_ROUND: Duration = Duration::from_millis(20);

/// The rows of one batch, which are identified by their positions.
pub(super) trait Batch {
    fn len(&self) -> usize;

    /// Returns `true` if the rows are the keys of timers.
    fn is_timer(&self) -> bool {
        false
    }

    /// Encodes the first of `rows` that fit in a message. `holds` is passed on to [`Request::new`].
    fn request(&mut self, rows: &[usize], holds: bool) -> Result<Request>;

    /// Saves the changes to states and timers in a reply.
    fn apply(&mut self, _request: &Request, _reply: &Reply<'_>) -> Result {
        Ok(())
    }
}

/// The failures of one round.
#[derive(Default)]
struct Round {
    /// The number of rows that were sent.
    sent: usize,
    /// The error of a process that crashed or hung.
    lost: Option<ChildError>,
    /// The transient error of the round's first row.
    held: Option<Failure>,
}

/// One task's access to a Python function.
pub(super) struct Dispatcher {
    client: Client,
    spec: Arc<Spec>,
    policy: CallPolicy,
    share: Share,
    /// Whether the last round was slow.
    is_slow: Cell<bool>,
    sleeper: Sleeper,
    health: HealthReporter,
    retries: Counter,
}

impl Dispatcher {
    pub fn open(pool: &SharedPool, name: &str, spec: &Arc<Spec>, context: &BoltContext<'_>) -> Result<Self> {
        let policy = context.setting(CallPolicy::SETTING)?.unwrap_or_default();
        Ok(Self {
            client: pool.open(name, spec, context)?,
            spec: Arc::clone(spec),
            // The rows of one key must see each other's state.
            share: if spec.is_keyed { Share::ONE } else { Share::of(context, &policy) },
            is_slow: Cell::new(false),
            policy,
            sleeper: context.sleeper(),
            health: context.health(),
            retries: context.counter("python_retries"),
        })
    }

    /// Returns the number of processes among which the next batch is divided.
    pub fn processes(&self) -> usize {
        self.client.processes(self.share, self.is_slow.get())
    }

    /// Returns the most rows for which the task can call the function at once.
    pub fn rows_at_once(&self) -> usize {
        self.share.most() * self.client.calls_at_once()
    }

    /// Returns the outcome of each row. Fails if the script is broken, or if the slot stops first.
    pub fn run(&self, batch: &mut impl Batch) -> Result<Vec<Outcome>> {
        let mut outcomes = vec![None; batch.len()];
        let mut pending: Vec<_> = (0..batch.len()).collect();
        let mut crashes = Crashes::default();
        let mut hold = None;

        while let Some(&first) = pending.first() {
            let size = if hold.is_some() { 1 } else { crashes.next_size(pending.len()) };
            let Round { sent, lost, mut held } = self.round(batch, &pending[..size], &mut outcomes)?;
            match lost {
                None => crashes.succeeded(),
                // A call without a timeout of its own hangs while its server is unreachable.
                Some(error @ ChildError::Hung(_)) if sent == 1 && self.holds() => {
                    held = Some(Failure { reason: error.to_string(), site: Vec::new() });
                }
                Some(error) if crashes.failed(sent) => {
                    outcomes[first] = Some(Outcome::Rejected(format!("each time that it got this row, {error}")));
                }
                Some(_) => {}
            }

            let mut delay = Duration::ZERO;
            if let Some(Failure { reason, site }) = held {
                let (hold, probes) = hold.get_or_insert_with(|| (self.begin_hold(&reason), Probes::new(&pending[1..])));
                match hold.failed(Instant::now(), || self.probe(batch, probes, &site))? {
                    Step::Retry(after) => {
                        self.retries.increment();
                        delay = after;
                    }
                    Step::Reject => outcomes[first] = Some(Outcome::Rejected(reason)),
                }
            }
            if outcomes[first].is_some() && hold.take().is_some() {
                self.health.clear();
            }

            pending.retain(|row| outcomes[*row].is_none());
            // Even without a delay, this keeps the rows of a slow function from timing out.
            if !pending.is_empty() && !self.sleeper.sleep(delay) {
                return Err("the topology stopped before the Python function had processed all rows".into());
            }
        }
        Ok(outcomes.into_iter().flatten().collect())
    }

    fn holds(&self) -> bool {
        !self.policy.has_explicit_on_error
    }

    fn begin_hold(&self, reason: &str) -> Hold {
        let cause = reason.lines().next().unwrap_or_default();
        self.health.problem(&format!("the function {} is retrying a row after: {cause}", self.spec.function));
        Hold::new(Instant::now(), self.spec.retry_for)
    }

    /// Sends `rows`, or the first of them, and records the outcomes of those that finish.
    fn round(&self, batch: &mut impl Batch, rows: &[usize], outcomes: &mut [Option<Outcome>]) -> Result<Round> {
        let processes = self.processes();
        let size = rows.len().div_ceil(processes).min(self.spec.batch_size);
        let parts: Vec<_> = rows.chunks(size).take(processes).collect();
        let requests = parts.iter().map(|part| batch.request(part, self.holds())).collect::<Result<Vec<_>>>()?;

        let began = Instant::now();
        let results = self.client.call_all(&requests)?;
        self.is_slow.set(began.elapsed() >= SLOW_ROUND);

        let mut round = Round::default();
        for ((part, request), result) in parts.into_iter().zip(requests).zip(results) {
            round.sent += request.rows;
            let (items, error) = match result {
                Ok(items) => (Some(items), malformed()),
                Err(error) => (None, error),
            };
            let Some(reply) = items.as_deref().and_then(|items| self.parse(items, &request)) else {
                self.client.report_restart(&error);
                round.lost = Some(error);
                continue;
            };

            // A probe must see the state from before the row, so it is encoded first.
            if let Some(last) = reply.rows.iter().rposition(Answer::is_success) {
                let probe = if request.rows == 1 { request.clone() } else { batch.request(&[part[last]], true)? };
                self.client.add_success(batch.is_timer(), probe);
            }
            batch.apply(&request, &reply)?;

            for (&row, answer) in part.iter().zip(reply.rows) {
                match answer {
                    Answer::Done(outcome) => outcomes[row] = Some(outcome),
                    Answer::Held(failure) if row == rows[0] => round.held = Some(failure),
                    Answer::Held(_) | Answer::Skipped => {}
                }
            }
        }
        Ok(round)
    }

    fn parse<'a>(&self, items: &'a [Value], request: &Request) -> Option<Reply<'a>> {
        Reply::parse(items, request.rows, request.keys.len(), self.spec.output.len())
    }

    /// Calls the function for rows other than the one that has failed at `site`, and discards their results.
    fn probe(&self, batch: &mut impl Batch, probes: &mut Probes, site: &[u8]) -> Result<Service> {
        // A test must fail instead of waiting for an outage to end.
        if self.policy.is_test {
            return Ok(Service::Up);
        }

        probes.set_earlier(self.client.last_successes(batch.is_timer()));
        probes.run(|candidate| {
            let request = match candidate {
                Candidate::Earlier(request) => request.probing(site),
                Candidate::Later(row) => batch.request(&[*row], true)?.probing(site),
            };

            let items = self.client.call(&request)?.inspect_err(|error| self.client.report_restart(error)).ok();
            Ok(match items.as_deref().and_then(|items| items.first()?.as_str()) {
                Some("passed") => Probed::Passed,
                Some("bypassed") => Probed::Bypassed,
                Some("rejected") => Probed::Rejected,
                _ => Probed::Failed,
            })
        })
    }
}
