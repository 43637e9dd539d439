//! Keeps a window of samples for each topology, and derives advice and decisions from it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use squall_types::cluster::{AssignmentVersion, TopologyName, UnixMillis};

use super::advice::{Advice, Advisor, Analysis};
use super::capacity::Cores;
use super::decide::{self, Underused};
use super::load::Load;
use super::unit::Chains;
use super::{Decision, Policy, Sample, Samples};
use crate::leader::{Context, Workers};
use crate::{Command, Deployed, Lifecycle, Scale, State};

/// A window is divided into this many parts. A component grows only if it is overloaded in all of them.
const PARTS: usize = 3;
/// A window holds about this many samples at most.
const MAX_SAMPLES: u32 = 12;

/// The results of the latest measurement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    /// The advice for each topology.
    pub topologies: BTreeMap<TopologyName, TopologyReport>,
    /// The number of workers that the load needs, or `None` before the first measurement.
    pub workers_wanted: Option<u32>,
}

/// The advice for one topology.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopologyReport {
    /// The reason that there is no advice.
    pub waiting: Option<String>,
    /// The advice for each unit, in topological order.
    pub advice: Vec<Advice>,
    /// A description of a full worker and an idle one, if spreading the executors evenly would help.
    pub imbalance: Option<String>,
}

/// The unreplicated state of autoscaling. A new leader starts with an empty one, and measures a whole window first.
#[derive(Debug, Default)]
pub struct Autoscaler {
    windows: BTreeMap<TopologyName, Window>,
    report: Arc<Report>,
}

/// The samples of one topology since the last event that made its counters incomparable, such as a restart.
#[derive(Debug)]
struct Window {
    /// The assignment, the generation and the slots' incarnations. Counters are comparable while these stay the same.
    identity: (AssignmentVersion, u64, Vec<u64>),
    began: Duration,
    chains: Chains,
    samples: VecDeque<(Duration, Sample)>,
    underused: Underused,
    /// The cluster time of the first advice.
    first_advice: Option<UnixMillis>,
    /// The time at which the first backlog ended.
    caught_up: Option<Duration>,
    /// Whether the result of the previous scaling step has been checked against its expected gain.
    is_evaluated: bool,
}

/// A topology with a complete window.
struct Measured<'a> {
    topology: &'a Deployed,
    policy: Policy,
    load: Load,
}

impl Autoscaler {
    /// Returns the results of the latest measurement.
    pub const fn report(&self) -> &Arc<Report> {
        &self.report
    }

    /// Adds a sample of each topology, and returns the decisions to propose.
    pub fn observe(&mut self, cx: Context<'_>, workers: &Workers, mut samples: Samples) -> Vec<Command> {
        let (mut report, mut measured, mut decisions) = (Report::default(), Vec::new(), Vec::new());
        let mut windows = std::mem::take(&mut self.windows);
        let mut may_shrink = true;
        for (name, topology) in cx.state.topologies() {
            let policy = cx.state.scaling_policy(topology);
            if policy.is_active() && unsettled(cx.state, topology).is_none() {
                decisions.extend(decide::clamp(topology.shape().checked(), &policy).map(|it| (topology, it)));
            }
            let waiting = match usable(cx.state, topology, samples.remove(name)) {
                Ok(sample) => {
                    let window = Window::extend(windows.remove(name), cx.now, topology, &policy, sample);
                    let load = window.load(topology, &policy);
                    self.windows.insert(name.clone(), window);
                    if let Some(load) = load {
                        measured.push(Measured { topology, policy, load });
                        continue;
                    }
                    "its load is being measured".to_owned()
                }
                Err(reason) => reason,
            };
            may_shrink &= topology.lifecycle() != Lifecycle::Active || topology.is_finished();
            let waiting = TopologyReport { waiting: Some(waiting), ..TopologyReport::default() };
            report.topologies.insert(name.clone(), waiting);
        }
        let (cores, mut cores_wanted) = (Cores::new(cx.state, workers, measured.iter().map(|it| &it.load)), 0.0);
        for it in &measured {
            let Some(window) = self.windows.get_mut(it.topology.name()) else { continue };
            let (analysis, imbalance, decision) = window.evaluate(cx, it, &cores);
            cores_wanted += analysis.cores_wanted;
            may_shrink &= !analysis.has_backlog;
            if decisions.iter().all(|(topology, _)| topology.name() != it.topology.name()) {
                decisions.extend(decision.map(|decision| (it.topology, decision)));
            }
            let advice = TopologyReport { waiting: None, advice: analysis.advice, imbalance };
            report.topologies.insert(it.topology.name().clone(), advice);
        }
        report.workers_wanted = Some(cores.workers_wanted(cx.state, cores_wanted, may_shrink));
        self.report = Arc::new(report);
        decisions.into_iter().map(|(topology, decision)| command(topology, decision)).collect()
    }
}

fn command(topology: &Deployed, decision: Decision) -> Command {
    let (name, revision, assignment) = (topology.name().clone(), topology.revision(), topology.parent());
    Command::Scale(Box::new(Scale { name, revision, assignment, decision }))
}

/// Returns the reason why a topology cannot be measured now: it is not running, is being updated, or its executors are
/// moving.
fn unsettled(state: &State, topology: &Deployed) -> Option<&'static str> {
    if topology.is_finished() || topology.lifecycle() != Lifecycle::Active {
        Some("it is not running")
    } else if state.standby(topology.name()).is_some() {
        Some("it is being updated")
    } else if state.migration(topology.name()).is_some() || !topology.is_assignment_current() {
        Some("its executors are moving")
    } else {
        None
    }
}

/// Returns a sample that covers exactly the topology's slots, or the reason why the sample would misrepresent the
/// topology's load.
fn usable(state: &State, topology: &Deployed, sample: Option<Sample>) -> Result<Sample, String> {
    if let Some(reason) = unsettled(state, topology) {
        return Err(reason.to_owned());
    }
    if topology.assignment().is_some_and(|it| !it.unplaced.is_empty()) {
        return Err("some of its executors are not placed".to_owned());
    }
    let mut sample = sample.unwrap_or_default();
    if let Some(disturbance) = sample.disturbance.take() {
        return Err(disturbance);
    }
    match topology.slots().find(|slot| !sample.slots.contains_key(*slot)) {
        Some(slot) => Err(format!("slot {slot} has no recent metrics")),
        None => Ok(sample),
    }
}

impl Window {
    /// Adds a sample to a window, or starts a new one if the counters are not comparable.
    fn extend(window: Option<Self>, now: Duration, topology: &Deployed, policy: &Policy, sample: Sample) -> Self {
        let identity = (topology.parent(), sample.generation, sample.slots.values().map(|it| it.incarnation).collect());
        let mut window = window.filter(|it| it.identity == identity).unwrap_or_else(|| Self {
            identity,
            began: now,
            chains: Chains::of(topology.shape().checked()),
            samples: VecDeque::new(),
            underused: Underused::default(),
            first_advice: None,
            caught_up: None,
            is_evaluated: false,
        });
        // Right after a change, queues refill and restored state is read back, which is not load.
        let is_due = match window.samples.back() {
            Some((last, _)) => now - *last >= policy.window / MAX_SAMPLES,
            None => now - window.began >= policy.window / 6,
        };
        if is_due {
            window.samples.push_back((now, sample));
        }
        while window.samples.len() > PARTS + 1 && now - window.samples[1].0 >= policy.window {
            window.samples.pop_front();
        }
        window
    }

    /// Returns the load over the whole window, once that is complete.
    fn load(&self, topology: &Deployed, policy: &Policy) -> Option<Load> {
        let (first, last) = self.samples.front().zip(self.samples.back())?;
        let is_complete = self.samples.len() > PARTS && last.0 - first.0 >= policy.window.mul_f64(0.95);
        is_complete.then(|| Load::between(topology.shape().checked(), &first.1, &last.1))
    }

    fn evaluate(
        &mut self,
        cx: Context<'_>,
        Measured { topology, policy, load }: &Measured<'_>,
        cores: &Cores,
    ) -> (Analysis, Option<String>, Option<Decision>) {
        let (checked, record) = (topology.shape().checked(), cx.state.scaling(topology.name()));
        let backed_off = decide::backed_off(checked, record, cx.cluster_time, load);
        let room = &|needs| cores.room(cx.state, topology, needs);
        let advisor = Advisor { topology: checked, chains: &self.chains, policy, cores, room, backed_off: &backed_off };
        let (whole, imbalance) = (advisor.analyze(load), cores.imbalance(topology, load));
        self.underused.observe(cx.now, policy, &whole);
        let first_advice = *self.first_advice.get_or_insert(cx.cluster_time);
        // Only the first backlog belongs to the step that began this window.
        if self.caught_up.is_none_or(|since| cx.now - since < 2 * policy.window) {
            self.caught_up = (!whole.has_backlog).then(|| self.caught_up.unwrap_or(cx.now));
        }
        if !policy.is_active() {
            return (whole, imbalance, None);
        }
        let hold = if self.is_evaluated { None } else { decide::hold(policy, record, cx.cluster_time, &whole) };
        // Do not mark the step as evaluated while there is a hold, so that the hold is proposed again until it is
        // applied.
        self.is_evaluated = hold.is_none();
        let sample = |part: usize| &self.samples[(self.samples.len() - 1) * part / PARTS].1;
        let part = |part| advisor.analyze(&Load::between(checked, sample(part), sample(part + 1)));
        let grow = || {
            whole.advice.iter().find(|it| decide::wants_more(policy, it))?;
            decide::grow(topology, policy, &whole, &(0..PARTS).map(part).collect::<Vec<_>>())
        };
        // Check the latest samples too, because an average over the whole window would hide a backlog that has just
        // begun.
        let is_caught_up = |_: &Decision| {
            let count = self.samples.len();
            let (earlier, (at, latest)) = (&self.samples[count - 2].1, &self.samples[count - 1]);
            *at == cx.now && !advisor.analyze(&Load::between(checked, earlier, latest)).has_backlog
        };
        // The first window after a backlog still includes its rows. A later fall in load waits for `shrink_after`.
        let give_back = || {
            self.caught_up.filter(|since| (policy.window..2 * policy.window).contains(&(cx.now - *since)))?;
            decide::give_back(checked, policy, record, first_advice, &whole)
        };
        let shrink = || {
            let undo = decide::undo(checked, policy, record, &whole);
            undo.or_else(give_back).or_else(|| self.underused.shrink(cx.now, checked, policy)).filter(is_caught_up)
        };
        let decision = hold
            .or_else(|| decide::spread(record, cores.digest(), imbalance.as_deref()?))
            .or_else(grow)
            .or_else(shrink);
        (whole, imbalance, decision)
    }
}
