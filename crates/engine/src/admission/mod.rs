//! Admission control: adapts the number of roots that a spout task may have pending.
//!
//! Queues are sized for fast bolts. In front of a slow one they hold more work than fits in the message timeout, so the
//! spout has to stop before they fill. Four rules decide when:
//!
//! - **Rounds.** A round measures how fast the roots pending at its start complete. The limit starts small and at most
//!   doubles per round, up to the number of roots that complete within the target latency.
//! - **Cuts.** Latency well above the target halves the limit. If latency then stays high, queueing was not
//!   the cause, so the cut is undone and the target is raised.
//! - **Probes.** A bolt that batches completes nothing until it has enough tuples. If such a bolt asks for more while
//!   the spout is at its limit and nothing completes, the limit grows.
//! - **Backlog.** When a fast bolt turns slow, too many roots are already queued. Failing them would only queue their
//!   replays behind them, so a root does not time out while overdue roots ahead of it keep completing.
//!
//! Times are nanoseconds on one monotonic clock.

/// The smallest limit: one root in progress and one queued behind it.
const MIN_LIMIT: usize = 2;
/// The initial limit for one task. [`INITIAL_PER_SPOUT`] caps the sum over all tasks of a spout.
const INITIAL_PER_TASK: usize = 16;
const INITIAL_PER_SPOUT: usize = 64;
/// The usual time without a completion before a probe.
const PROBE_NS: u64 = 100_000_000;
/// The factor by which a probe raises the limit.
const PROBE_FACTOR: usize = 2;
/// This many simultaneous completions indicate a flushed batch rather than a slow bolt.
const BURST: usize = 8;

/// A measurement of how fast the roots that were pending at `start_ns` complete.
#[derive(Clone, Copy, Debug)]
struct Round {
    start_ns: u64,
    roots: usize,
    completed: usize,
    /// The earliest emit time of the completed roots.
    oldest_ns: u64,
    /// The most roots that were pending at once during the measurement.
    peak: usize,
    /// A bolt asked for more tuples during the measurement.
    demand: bool,
}

impl Round {
    const fn new(start_ns: u64, roots: usize) -> Self {
        Self { start_ns, roots, completed: 0, oldest_ns: u64::MAX, peak: roots, demand: false }
    }
}

/// A reduction of the limit whose effect on latency is not known yet.
#[derive(Clone, Copy, Debug)]
struct Cut {
    at_ns: u64,
    previous_limit: usize,
    latency_ns: u64,
}

/// A postponement of timeouts while a backlog is being worked off: roots emitted from `from_ns` on do not time out
/// before `until_ns`.
#[derive(Clone, Copy, Debug, Default)]
struct Deferral {
    from_ns: u64,
    until_ns: u64,
}

/// The admission controller of one spout task.
#[derive(Debug)]
pub struct Admission {
    timeout_ns: u64,
    ceiling: usize,
    initial: usize,
    limit: usize,
    target_ns: u64,
    round: Round,
    cut: Option<Cut>,
    /// The number of completions since the last `update`. `fresh_oldest_ns` is the earliest emit time among them.
    fresh: usize,
    fresh_oldest_ns: u64,
    completed_ns: u64,
    /// The interval between the last two completions, unless they came as a burst.
    gap_ns: u64,
    /// The time of the last emit, completion or probe.
    active_ns: u64,
    demand: bool,
    /// The time of the first emit since a bolt last asked for more tuples. It is `u64::MAX` until that emit, and 0 if no
    /// bolt has asked.
    unanswered_ns: u64,
    /// The current and the previous deferral. Both apply, so that the deferral for a fast queue cannot replace that for
    /// a slow one.
    deferrals: [Deferral; 2],
    /// The number of roots that timed out and may still be queued.
    expired: u64,
    /// The emit time of the last root that timed out.
    expired_emitted_ns: u64,
}

impl Admission {
    /// Creates the controller for one of a spout's `tasks`. The limit never exceeds `ceiling`.
    pub fn new(timeout_ns: u64, ceiling: usize, tasks: usize) -> Self {
        let initial = (INITIAL_PER_SPOUT / tasks.max(1)).clamp(MIN_LIMIT, INITIAL_PER_TASK).min(ceiling);
        Self {
            timeout_ns,
            ceiling,
            initial,
            limit: initial,
            target_ns: default_target(timeout_ns),
            round: Round::new(0, 0),
            cut: None,
            fresh: 0,
            fresh_oldest_ns: u64::MAX,
            completed_ns: 0,
            gap_ns: 0,
            active_ns: 0,
            demand: false,
            unanswered_ns: 0,
            deferrals: Default::default(),
            expired: 0,
            expired_emitted_ns: 0,
        }
    }

    /// Returns how many more roots may be opened.
    #[inline]
    pub fn capacity(&self, pending: usize) -> usize {
        if pending == 0 { self.limit.max(self.initial) } else { self.limit.saturating_sub(pending) }
    }

    /// Records that the spout opened roots, so that `pending` are now pending.
    pub fn opened(&mut self, pending: usize, now_ns: u64) {
        if self.round.roots == 0 || self.round.start_ns == now_ns && self.round.completed == 0 {
            self.round = Round::new(now_ns, pending);
        }
        self.round.peak = self.round.peak.max(pending);
        self.active_ns = now_ns;
        self.unanswered_ns = self.unanswered_ns.min(now_ns);
    }

    /// Records that bolts acked or failed a root. Takes effect in the next [`update`](Self::update).
    #[inline]
    pub fn completed(&mut self, emitted_ns: u64) {
        self.fresh += 1;
        self.fresh_oldest_ns = self.fresh_oldest_ns.min(emitted_ns);
        self.round.completed += usize::from(emitted_ns <= self.round.start_ns);
    }

    /// Records that a root timed out. If the bolts have stalled, the limit returns to a small value.
    pub fn timed_out(&mut self, emitted_ns: u64, now_ns: u64) {
        self.expired += 1;
        self.expired_emitted_ns = emitted_ns;
        self.lost(emitted_ns);

        // A bolt that asks for more has no backlog, even if it never acks.
        let progress_ns = self.completed_ns.max(self.unanswered_ns);
        if now_ns.saturating_sub(progress_ns) > self.target_ns {
            (self.limit, self.cut) = (self.limit.min(self.initial), None);
        }
    }

    /// Records that a root was lost. Losses do not affect the estimate of the bolts' speed.
    pub fn lost(&mut self, emitted_ns: u64) {
        self.round.roots = self.round.roots.saturating_sub(usize::from(emitted_ns <= self.round.start_ns));
    }

    /// Records acks for roots that are no longer pending: bolts are still working through tuples that timed out.
    pub fn late_acks(&mut self, records: u64, now_ns: u64) {
        if records > 0 && self.expired > 0 {
            self.expired = self.expired.saturating_sub(records);
            self.defer(self.expired_emitted_ns, now_ns);
        }
    }

    /// Records that a bolt holds tuples of this task and is waiting for more.
    pub fn demand(&mut self) {
        self.demand = true;
        self.round.demand = true;
        self.unanswered_ns = u64::MAX;
    }

    /// Adapts the limit. Call it after a batch of completions, and at [`next_probe`](Self::next_probe).
    pub fn update(&mut self, pending: usize, now_ns: u64) {
        let fresh = std::mem::take(&mut self.fresh);
        if fresh == 0 {
            if self.next_probe(pending).is_some_and(|at_ns| at_ns <= now_ns) {
                self.set_limit(pending.saturating_mul(PROBE_FACTOR));
                (self.demand, self.active_ns) = (false, now_ns);
            }
            return;
        }
        let oldest_ns = std::mem::replace(&mut self.fresh_oldest_ns, u64::MAX);
        self.gap_ns = if fresh < BURST { now_ns.saturating_sub(self.completed_ns.max(oldest_ns)) } else { 0 };
        (self.completed_ns, self.active_ns) = (now_ns, now_ns);
        if now_ns.saturating_sub(oldest_ns) > self.timeout_ns / 4 * 3 {
            self.defer(oldest_ns, now_ns);
        }
        self.round.oldest_ns = self.round.oldest_ns.min(oldest_ns);
        let Round { start_ns, roots, completed, .. } = self.round;
        if 2 * completed >= roots || now_ns.saturating_sub(start_ns) >= self.target_ns {
            self.end_round(now_ns);
            self.round = Round::new(now_ns, pending);
        }
    }

    /// Returns the time at which the limit grows, unless a root completes first.
    pub fn next_probe(&self, pending: usize) -> Option<u64> {
        let wait_ns = PROBE_NS.min(self.timeout_ns / 128).max(self.gap_ns.saturating_mul(2).min(self.timeout_ns / 16));
        (self.demand && (self.limit..self.ceiling).contains(&pending)).then(|| self.active_ns.saturating_add(wait_ns))
    }

    /// Returns the time up to which deadlines count as expired. That is `now_ns`, or earlier while a backlog defers
    /// timeouts.
    pub fn expired_up_to(&self, now_ns: u64) -> u64 {
        let active = self.deferrals.iter().filter(|it| now_ns < it.until_ns);
        active.map(|it| it.from_ns.saturating_add(self.timeout_ns).saturating_sub(1)).fold(now_ns, u64::min)
    }

    /// Returns the time at which a root with this deadline times out, unless it is deferred further.
    pub fn expires_at(&self, deadline_ns: u64) -> u64 {
        let covering = self.deferrals.iter().filter(|it| it.from_ns.saturating_add(self.timeout_ns) <= deadline_ns);
        covering.map(|it| it.until_ns).fold(deadline_ns, u64::max)
    }

    fn end_round(&mut self, now_ns: u64) {
        let Round { start_ns, completed, oldest_ns, peak, demand, .. } = self.round;
        let latency_ns = now_ns.saturating_sub(oldest_ns);
        let elapsed_ns = now_ns.saturating_sub(start_ns).max(1);
        // Little's law: this many pending roots give the target latency at the measured rate.
        let fitting = (completed as f64 * self.target_ns as f64 / elapsed_ns as f64) as usize;
        let too_slow = latency_ns > (self.target_ns / 2).saturating_mul(3).min(self.timeout_ns)
            && (fitting < peak || self.cut.is_some());
        match self.cut.take() {
            // These roots were admitted before the cut, so they do not show its effect.
            Some(cut) if oldest_ns < cut.at_ns => {
                self.cut = Some(Cut { latency_ns: cut.latency_ns.max(latency_ns), ..cut });
                if latency_ns > self.timeout_ns {
                    let scaled = (peak as f64 * self.target_ns as f64 / latency_ns as f64) as usize;
                    self.set_limit(self.limit.min(fitting.max(scaled)));
                }
            }
            Some(cut) if too_slow && (cut.latency_ns / 4 * 3..self.timeout_ns).contains(&latency_ns) => {
                self.target_ns = latency_ns.saturating_add(latency_ns / 4).min(self.timeout_ns / 10 * 9);
                self.set_limit(self.limit.max(cut.previous_limit));
            }
            _ if too_slow => {
                self.cut = Some(Cut { at_ns: now_ns, previous_limit: self.limit.min(peak), latency_ns });
                self.set_limit(self.limit.min(peak) / 2);
            }
            _ => {
                if latency_ns < self.target_ns {
                    self.set_limit(fitting.min(peak.saturating_mul(2)).max(self.limit));
                }
                if demand && latency_ns < self.timeout_ns / 4 * 3 {
                    self.set_limit(self.limit.max(peak + peak / 4));
                }
                if latency_ns < default_target(self.timeout_ns) {
                    self.target_ns = default_target(self.timeout_ns).max(self.target_ns / 8 * 7);
                }
            }
        }
    }

    fn set_limit(&mut self, limit: usize) {
        self.limit = limit.max(MIN_LIMIT).min(self.ceiling);
    }

    fn defer(&mut self, from_ns: u64, now_ns: u64) {
        let [current, previous] = &mut self.deferrals;
        if current.until_ns.saturating_sub(now_ns) > self.timeout_ns / 4 {
            current.from_ns = current.from_ns.min(from_ns);
        } else {
            *previous = *current;
            *current = Deferral { from_ns, until_ns: now_ns.saturating_add(self.timeout_ns / 2) };
        }
    }
}

/// Returns the target latency: a sixth of the message timeout. At the default timeout that is 5 s, so that pending
/// roots finish within a migration or a drain.
const fn default_target(timeout_ns: u64) -> u64 {
    timeout_ns / 6
}

#[cfg(test)]
mod tests;
