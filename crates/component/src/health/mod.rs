//! A slot's health: the problems it reports to its worker, and the `prepare` and `cleanup` calls in progress.

mod reporter;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use squall_types::{Code, ComponentId, Message};
use tokio::time::Instant;
use tracing::Level;

pub(crate) use reporter::HealthRegistry;
pub use reporter::{ComponentIssue, HealthReporter, Report, Severity};

use crate::public_log;

/// An issue is shown for this long after it was last reported.
const SHOWN_FOR: Duration = Duration::from_secs(15 * 60);

/// A `prepare` or `open` call is shown once it has run this long.
const SLOW_PREPARE: Duration = Duration::from_secs(10);
/// The error code for a `prepare` or `open` call that is slow or has passed its deadline.
const PREPARE_OVERDUE: Code = Code::new(2405);
/// The error code for a `cleanup` or `close` call that has passed its deadline.
const CLEANUP_OVERDUE: Code = Code::new(2406);

/// The time allowed for each [`Stage`].
#[derive(Clone, Copy, Debug)]
pub struct Deadlines {
    /// The limit for [`Stage::Prepare`].
    pub prepare: Duration,
    /// The limit for [`Stage::Cleanup`].
    pub cleanup: Duration,
}

impl Default for Deadlines {
    fn default() -> Self {
        Self { prepare: Duration::from_secs(120), cleanup: Duration::from_secs(30) }
    }
}

/// A problem that operators must see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issue {
    /// The stable error code.
    pub code: Code,
    /// A description that names the component.
    pub cause: String,
    /// Advice for the operator.
    pub next_step: &'static str,
}

impl Issue {
    fn log_publicly(&self) {
        let cause = Message::of_issue(self.code, &self.cause).redacted();
        public_log::write(Level::ERROR, &format!("{}: {cause}; {}", self.code, self.next_step));
    }
}

/// The part of a component's lifecycle that a call belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// A bolt's `prepare` or a spout's `open`.
    Prepare,
    /// A bolt's `cleanup` or a spout's `close`.
    Cleanup,
}

impl Stage {
    /// Describes a call that has not returned after `limit`.
    pub fn overdue(self, component: &ComponentId, limit: Duration) -> Issue {
        let (code, verb, next_step) = match self {
            Self::Prepare => {
                (PREPARE_OVERDUE, "preparing", "speed up prepare or open, or raise squall.prepare_timeout")
            }
            Self::Cleanup => {
                (CLEANUP_OVERDUE, "cleaning up", "speed up cleanup or close, or raise squall.cleanup_timeout")
            }
        };
        Issue { code, cause: format!("component {component} did not finish {verb} within {limit:.1?}"), next_step }
    }
}

/// A lifecycle call in progress.
pub struct Call {
    component: ComponentId,
    stage: Stage,
    since: Instant,
}

#[derive(Default)]
struct Inner {
    issues: BTreeMap<(u16, ComponentId), (Issue, Instant)>,
    calls: Vec<Weak<Call>>,
    lasting: Vec<Weak<Issue>>,
    deadlines: Deadlines,
}

/// A shared handle to a slot's health. It can be read while the slot is still starting.
#[derive(Clone, Default)]
pub struct Health(Arc<Mutex<Inner>>);

impl Health {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Returns the current issues.
    pub fn issues(&self) -> Vec<Issue> {
        let mut overdue = Vec::new();
        for stage in [Stage::Prepare, Stage::Cleanup] {
            let limit = self.deadline(stage);
            for (component, age) in self.in_stage(stage) {
                let issue = stage.overdue(&component, limit);
                if age >= limit {
                    overdue.push(issue);
                } else if stage == Stage::Prepare && age >= SLOW_PREPARE {
                    let cause = format!("component {component} is still preparing; its deadline is {limit:.1?}");
                    overdue.push(Issue {
                        cause,
                        next_step: "wait, or check what prepare or open is waiting for",
                        ..issue
                    });
                }
            }
        }
        let mut inner = self.lock();
        inner.issues.retain(|_, (_, reported)| reported.elapsed() < SHOWN_FOR);
        let lasting = inner.lasting.iter().filter_map(Weak::upgrade).map(Arc::unwrap_or_clone);
        inner.issues.values().map(|(issue, _)| issue.clone()).chain(lasting).chain(overdue).collect()
    }

    /// Returns `true` if lifecycle calls are running and none has passed its deadline.
    pub fn is_busy(&self) -> bool {
        let in_time = |stage| self.in_stage(stage).into_values().map(move |age| age < self.deadline(stage));
        in_time(Stage::Prepare).chain(in_time(Stage::Cleanup)).min().unwrap_or(false)
    }

    /// Sets the time allowed for each stage.
    pub fn set_deadlines(&self, deadlines: Deadlines) {
        self.lock().deadlines = deadlines;
    }

    /// Returns the time allowed for a stage.
    pub fn deadline(&self, stage: Stage) -> Duration {
        let Deadlines { prepare, cleanup } = self.lock().deadlines;
        match stage {
            Stage::Prepare => prepare,
            Stage::Cleanup => cleanup,
        }
    }

    /// Logs an issue and shows it in place of the component's previous one with the same code.
    pub fn report(&self, component: &ComponentId, issue: Issue) {
        tracing::error!(code = %issue.code, "{}", issue.cause);
        issue.log_publicly();
        self.lock().issues.insert((issue.code.number(), component.clone()), (issue, Instant::now()));
    }

    /// Logs an issue of the whole slot, and shows it until the returned guard is dropped.
    #[must_use]
    pub fn show(&self, issue: Issue) -> Arc<Issue> {
        tracing::error!(code = %issue.code, "{}; {}", issue.cause, issue.next_step);
        issue.log_publicly();
        let (issue, mut inner) = (Arc::new(issue), self.lock());
        inner.lasting.retain(|issue| issue.strong_count() > 0);
        inner.lasting.push(Arc::downgrade(&issue));
        issue
    }

    /// Withdraws all issues with this code.
    pub fn resolve(&self, code: Code) {
        self.lock().issues.retain(|_, (issue, _)| issue.code != code);
    }

    /// Registers a lifecycle call until the returned guard is dropped.
    #[must_use]
    pub fn enter(&self, component: &ComponentId, stage: Stage) -> Arc<Call> {
        let call = Arc::new(Call { component: component.clone(), stage, since: Instant::now() });
        let mut inner = self.lock();
        inner.calls.retain(|call| call.strong_count() > 0);
        inner.calls.push(Arc::downgrade(&call));
        call
    }

    /// Returns the components that are in this stage, each with the age of its oldest call.
    pub fn in_stage(&self, stage: Stage) -> BTreeMap<ComponentId, Duration> {
        let inner = self.lock();
        let calls = inner.calls.iter().rev().filter_map(Weak::upgrade).filter(|call| call.stage == stage);
        calls.map(|call| (call.component.clone(), call.since.elapsed())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_prepare_is_named_and_counts_as_busy_until_its_deadline() {
        let health = Health::default();
        let call = health.enter(&"lookup".into(), Stage::Prepare);
        assert_eq!((health.is_busy(), health.issues()), (true, Vec::new()));
        tokio::time::advance(Duration::from_secs(35)).await;
        assert!(health.is_busy() && health.issues()[0].cause.contains("lookup is still preparing"));
        tokio::time::advance(Duration::from_secs(85)).await;
        assert!(!health.is_busy() && health.issues()[0].cause.contains("lookup did not finish preparing"));
        drop(call);
        assert_eq!((health.is_busy(), health.issues()), (false, Vec::new()));
    }
}
