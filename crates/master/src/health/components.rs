//! Health issues that come from components: the problems and issues they report, and spout tasks that hold back event time.

use std::collections::{BTreeMap, BTreeSet};

use squall_control::{Deployed, Lifecycle, State};
use squall_proto::live::declared_name;
use squall_proto::v1;
use squall_types::cluster::{SlotId, TopologyName};
use squall_types::topology::settings::PLAN;
use squall_types::topology::{Checked, Kind};
use squall_types::{Mark, Timestamp, codes};

use crate::health::issues::{amber, red};
use crate::soft_state::{ComponentReport, View};

/// A task counts as advancing for this long after its watermark last rose.
const ADVANCING_MS: u64 = 60_000;
/// Longer causes are truncated to this many characters.
const LONGEST: usize = 1 << 10;

/// Returns the issues of all topologies' components, or of one topology's.
pub(crate) fn concerns(state: &State, view: &View, only: Option<&TopologyName>) -> Vec<v1::Concern> {
    let mut concerns = super::checkpoints::concerns(state, view, only);
    for (topology, reports) in by_version(state, view, only) {
        // The problems of a version on standby are over, or were the reason for replacing it.
        let is_replaced =
            state.topology(topology.name()).is_some_and(|it| it.current().version > topology.current().version);
        if !is_replaced {
            concerns.extend(problems(topology, &reports));
        }
        if topology.lifecycle() == Lifecycle::Active {
            let holds = holds(topology.shape().checked(), &reports);
            concerns.extend(holds.iter().filter_map(|hold| hold.concern(topology.name())));
        }
    }
    for topology in state.topologies().values().filter(|it| only.is_none_or(|only| only == it.name())) {
        for (component, progress) in view.progress_of(topology).iter().flat_map(|it| &it.components) {
            let component = declared_name(topology.shape().checked(), component);
            let issues = v1::ComponentIssue::worst(&progress.issues).into_iter();
            concerns.extend(issues.map(|issue| issue.concern(topology.name().as_str(), component)));
        }
    }
    concerns
}

/// Returns a line for each task that holds back a topology's watermark but does not count as a health issue.
pub(crate) fn explain(state: &State, view: &View, name: &TopologyName) -> Vec<String> {
    let mut lines = Vec::new();
    for (topology, reports) in by_version(state, view, Some(name)) {
        let is_active = topology.lifecycle() == Lifecycle::Active;
        let holds = holds(topology.shape().checked(), &reports);
        lines.extend(holds.iter().filter(|hold| hold.overtaken_by.is_none() || !is_active).map(Hold::describe));
    }
    lines
}

/// Returns a note for each idle source whose last windows stay open until it has more rows.
pub(crate) fn waiting_windows(state: &State, view: &View) -> Vec<String> {
    let mut notes = Vec::new();
    for (topology, reports) in by_version(state, view, None) {
        let plan = topology.shape().checked().topology().config.get(PLAN.key());
        let Some(sources) = plan.and_then(|plan| plan["waiting_sources"].as_object()) else { continue };

        for (source, cause) in sources {
            if topology.lifecycle() == Lifecycle::Active && has_fallen_idle(source, &reports) {
                notes.push(printable(&format!(
                    "{}: `{source}` is idle, and its last windows wait for more rows: {}; to close them by the clock, \
                     set advance_when_idle = true",
                    topology.name(),
                    cause.as_str().unwrap_or_default()
                )));
            }
        }
    }
    notes
}

/// Returns `true` if a source has had rows, and all its tasks are idle.
fn has_fallen_idle(source: &str, reports: &[&ComponentReport]) -> bool {
    let tasks = reports.iter().filter(|report| report.component == source).flat_map(|report| &report.task_times);
    let times = Vec::from_iter(tasks.map(|task| task.event_time.unwrap_or_default()));

    times.iter().all(|time| time.idle) && times.iter().any(|time| time.watermark.is_some())
}

/// Groups the reports by topology version. An upgrade runs two versions side by side.
fn by_version<'a>(
    state: &'a State,
    view: &'a View,
    only: Option<&TopologyName>,
) -> impl Iterator<Item = (&'a Deployed, Vec<&'a ComponentReport>)> + use<'a> {
    let mut versions = BTreeMap::new();
    for report in &view.components {
        let name = state.slots().get(&report.slot).filter(|name| name.as_str() == report.topology);
        let Some(name) = name.filter(|name| only.is_none_or(|only| only == *name)) else { continue };
        let Some(topology) = state.version_in(&report.slot, name) else { continue };
        versions.entry((name, topology.current().version)).or_insert((topology, Vec::new())).1.push(report);
    }
    versions.into_values()
}

/// Returns one issue for each component that reports a problem, preferring a fatal one.
fn problems(deployed: &Deployed, reports: &[&ComponentReport]) -> Vec<v1::Concern> {
    let topology = deployed.name();
    let mut problems: Vec<_> = reports.iter().filter_map(|it| Some((it, it.problem.as_ref()?))).collect();
    problems.sort_by_key(|(report, problem)| (report.component.clone(), !problem.fatal));
    problems.dedup_by(|one, other| one.0.component == other.0.component);
    let concern = |(report, problem): (&&ComponentReport, &v1::TaskProblem)| {
        let subject = format!("topology {topology}");
        let component = printable(declared_name(deployed.shape().checked(), &report.component));
        let who = format!("component {component} (task {} in slot {})", problem.task, report.slot);
        let (cause, logs) = (printable(&problem.cause), format!("squall logs {topology} has details"));
        if problem.fatal {
            let next_step = format!("fix the cause, then update the topology if it does not recover; {logs}");
            red(subject, codes::COMPONENT_FAILED, format!("{who} failed: {cause}"), next_step)
        } else {
            let next_step = format!("fix the cause; the component keeps retrying; {logs}");
            let code = if report.has_backlog { codes::SINK_BACKLOG } else { codes::COMPONENT_PROBLEM };
            amber(subject, code, format!("{who} has a problem: {cause}"), next_step)
        }
    };
    problems.into_iter().map(concern).collect()
}

/// Makes a slot's text safe for terminals.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(LONGEST).map(|letter| if letter.is_control() { ' ' } else { letter }).collect()
}

/// A spout task that is neither idle nor finished, and so counts towards its receivers' watermarks.
#[derive(Clone, Copy)]
struct Sender<'a> {
    spout: usize,
    name: &'a str,
    slot: &'a SlotId,
    time: &'a v1::TaskTime,
    watermark: Option<Timestamp>,
}

impl Sender<'_> {
    fn label(&self) -> String {
        format!("task {} of spout {} in slot {}", self.time.task, self.name, self.slot)
    }

    /// Returns `true` if this task's watermark keeps advancing although that of `holder` stopped at least `timeout_ms`
    /// earlier.
    ///
    /// The watermark must have advanced twice. Otherwise, spouts that rarely send watermarks would look stalled between
    /// two of them.
    fn overtakes(&self, holder: &Self, timeout_ms: u64) -> bool {
        self.watermark > holder.watermark
            && self.time.unchanged_ms < ADVANCING_MS
            && self.time.previous_ms.saturating_add(timeout_ms) <= holder.time.unchanged_ms
    }
}

/// The spout task with the lowest watermark among those that feed a bolt.
struct Hold<'a> {
    bolt: &'a str,
    holder: Sender<'a>,
    /// A task whose watermark advances while the holding task's watermark is stalled.
    overtaken_by: Option<Sender<'a>>,
}

impl Hold<'_> {
    fn describe(&self) -> String {
        let seconds = self.holder.time.unchanged_ms / 1_000;
        let state = match self.holder.watermark {
            Some(at) => format!("has been at {at} for {seconds} s"),
            None => format!("has sent no watermark in {seconds} s"),
        };
        format!("the watermark of {} is held by {}, which {state}", self.bolt, self.holder.label())
    }

    fn concern(&self, topology: &TopologyName) -> Option<v1::Concern> {
        let ahead = self.overtaken_by?;
        let cause =
            format!("event time has stopped: {}; {} is at {}", self.describe(), ahead.label(), ahead.watermark?);
        let next_step = "check that task's input; if it may be quiet, set idle_after or call out.idle() in the spout";
        Some(amber(format!("topology {topology}"), codes::WATERMARK_HELD, cause, next_step))
    }
}

/// Finds the spout tasks that hold back the bolts' watermarks. Skips bolts whose inputs have no event time.
fn holds<'a>(topology: &'a Checked, reports: &[&'a ComponentReport]) -> Vec<Hold<'a>> {
    let senders = senders(topology, reports);
    let mut holds: BTreeMap<u32, Hold<'a>> = BTreeMap::new();
    for (bolt, spouts) in upstream_spouts(topology) {
        let senders = || senders.iter().filter(|sender| spouts.contains(&sender.spout));
        let holder = senders().min_by_key(|sender| (sender.watermark, sender.time.task));
        let Some(&holder) = holder.filter(|_| senders().any(|sender| sender.watermark.is_some())) else { continue };
        // Use the default if the setting is invalid, which the slot reports at startup.
        let timeout = topology.watermark_timeout(holder.spout).unwrap_or(Checked::WATERMARK_TIMEOUT);
        let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let overtaken_by = senders().find(|sender| sender.overtakes(&holder, timeout_ms)).copied();
        let is_new = |known: &Hold<'_>| known.overtaken_by.is_none() && overtaken_by.is_some();
        if holds.get(&holder.time.task).is_none_or(is_new) {
            holds.insert(holder.time.task, Hold { bolt: topology.component(bolt).id.as_str(), holder, overtaken_by });
        }
    }
    holds.into_values().collect()
}

fn senders<'a>(topology: &'a Checked, reports: &[&'a ComponentReport]) -> Vec<Sender<'a>> {
    let mut senders = Vec::new();
    for &report in reports {
        let Some(spout) = topology.index_of(&report.component.as_str().into()) else { continue };
        for time in &report.task_times {
            let watermark = match time.event_time.as_ref().and_then(v1::EventTime::mark) {
                None => None,
                Some(Mark::Watermark(at)) if at != Timestamp::MAX => Some(at),
                Some(_) => continue,
            };
            senders.push(Sender { spout, name: &report.component, slot: &report.slot, time, watermark });
        }
    }
    senders
}

/// Returns each distinct set of spouts that feed a bolt, with the first bolt that combines their watermarks.
fn upstream_spouts(topology: &Checked) -> Vec<(usize, BTreeSet<usize>)> {
    let mut upstream = vec![BTreeSet::new(); topology.components().len()];
    let mut distinct: Vec<(usize, BTreeSet<usize>)> = Vec::new();
    for &index in topology.topological_order() {
        let component = topology.component(index);
        if component.kind == Kind::Spout {
            upstream[index].insert(index);
            continue;
        }
        let inputs = (0..component.inputs.len()).filter(|input| !topology.closes_cycle(index, *input));
        let spouts: BTreeSet<_> =
            inputs.flat_map(|input| &upstream[topology.source(index, input).component]).copied().collect();
        if distinct.iter().all(|(_, known)| *known != spouts) {
            distinct.push((index, spouts.clone()));
        }
        upstream[index] = spouts;
    }
    distinct
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use squall_types::topology::Topology;

    use super::*;
    use crate::testing::{History, blob, slot, topology};

    /// A task's watermark in seconds, and the seconds since its last two changes.
    fn time(task: u32, watermark: Option<i64>, unchanged: u64, previous: u64) -> v1::TaskTime {
        let event_time =
            watermark.map(|at| v1::EventTime { watermark: Some(at.saturating_mul(1_000_000)), idle: false });
        v1::TaskTime { task, event_time, unchanged_ms: unchanged * 1_000, previous_ms: previous * 1_000 }
    }

    fn report(component: &str, task_times: Vec<v1::TaskTime>, problem: Option<v1::TaskProblem>) -> ComponentReport {
        let (topology, component) = ("words".to_owned(), component.to_owned());
        ComponentReport { has_backlog: false, slot: slot("w1", 0), topology, component, task_times, problem }
    }

    /// Returns the issues and the explanation of a running topology with these reports.
    fn judge(components: Vec<ComponentReport>) -> (Vec<v1::Concern>, Vec<String>) {
        let mut history = History::new(3);
        history.registers("w1", 1, "w1:7500");
        history.stores(blob(1), &[1, 2, 3]);
        history.submits("words", Some(blob(1)));
        history.assigns("words", &[slot("w1", 0)]);
        let view = View { components, ..View::default() };
        (concerns(&history.state, &view, None), explain(&history.state, &view, &topology("words")))
    }

    #[test]
    fn a_silent_task_is_named_while_another_advances() {
        let (concerns, lines) =
            judge(vec![report("words", vec![time(1, Some(60), 0, 1), time(2, None, 12, 12)], None)]);
        let cause = "event time has stopped: the watermark of count is held by task 2 of spout words in slot w1/0, \
                     which has sent no watermark in 12 s; task 1 of spout words in slot w1/0 is at 1970-01-01T00:01:00Z";
        assert_eq!((concerns.len(), concerns[0].health(), &*concerns[0].cause), (1, v1::Health::Amber, cause));
        assert_eq!(lines, [""; 0]);
    }

    #[test]
    fn other_patterns_of_event_time_are_green() {
        let idle =
            v1::TaskTime { event_time: Some(v1::EventTime { watermark: None, idle: true }), ..time(2, None, 99, 99) };
        for (case, times, holder) in [
            ("no event time", [time(1, None, 99, 99), time(2, None, 99, 99)], None),
            ("wholly quiet", [time(1, Some(9), 70, 71), time(2, Some(5), 500, 501)], Some(2)),
            ("behind but advancing", [time(1, Some(900), 0, 1), time(2, Some(5), 1, 2)], Some(2)),
            ("rare watermarks", [time(1, Some(120), 0, 60), time(2, Some(60), 60, 120)], Some(2)),
            ("briefly quiet", [time(1, Some(9), 0, 1), time(2, Some(5), 9, 10)], Some(2)),
            ("marked idle", [time(1, Some(9), 0, 1), idle], Some(1)),
            ("one finished", [time(1, Some(i64::MAX), 0, 1), time(2, Some(5), 99, 99)], Some(2)),
        ] {
            let (concerns, lines) = judge(vec![report("words", times.into(), None)]);
            assert_eq!((concerns, lines.len()), (Vec::new(), usize::from(holder.is_some())), "{case}");
            assert!(holder.is_none_or(|task| lines[0].contains(&format!("held by task {task} "))), "{case}: {lines:?}");
        }
    }

    #[test]
    fn a_spout_holds_only_the_bolts_that_it_feeds_and_has_its_own_timeout() {
        let stalls = |inputs: &[&str], config: serde_json::Value| {
            let component = |id: &str, kind: &str, inputs: &[&str]| {
                let input = |from| json!({"from": from, "stream": "default", "grouping": "shuffle", "chain": true});
                json!({
                    "id": id, "kind": kind, "execution": "sync", "parallelism": 1, "tasks": 1, "config": config,
                    "streams": [{"id": "default", "fields": ["n"], "direct": false}], "tags": [],
                    "inputs": inputs.iter().map(input).collect::<Vec<_>>(),
                    "resources": {"cpu_percent": 10, "memory_mib": 64},
                })
            };
            let (spouts, bolts) =
                (["a", "b"].map(|id| component(id, "spout", &[])), [("x", &["a"][..]), ("y", inputs)]);
            let components = [spouts, bolts.map(|(id, inputs)| component(id, "bolt", inputs))].concat();
            let description = json!({
                "name": "words", "delivery": "at-least-once", "key_groups": 128, "message_timeout": "30s",
                "max_spout_pending": 1000, "config": {}, "components": components,
            });
            let checked = serde_json::from_value::<Topology>(description).unwrap().validate().unwrap();
            let (a, b) =
                (report("a", vec![time(1, Some(9), 0, 1)], None), report("b", vec![time(2, None, 20, 20)], None));
            let stalled = holds(&checked, &[&a, &b]).into_iter().filter(|hold| hold.overtaken_by.is_some());
            stalled.map(|hold| hold.bolt.to_owned()).collect::<Vec<_>>()
        };
        assert!(stalls(&["b"], json!({})).is_empty());
        assert_eq!(stalls(&["x", "b"], json!({})), ["y"]);
        assert!(stalls(&["x", "b"], json!({"squall.watermark_timeout": "40s"})).is_empty());
    }

    #[test]
    fn a_component_has_one_issue_and_a_fatal_one_is_red() {
        let problem = |fatal, cause: &str| {
            Some(v1::TaskProblem { task: 2, fatal, cause: cause.to_owned(), ..Default::default() })
        };
        let (concerns, _) = judge(vec![
            report("count", Vec::new(), problem(false, "slow")),
            report("words", Vec::new(), problem(false, "broker\x1bdown")),
            report("count", Vec::new(), problem(true, "wrong password")),
        ]);
        assert_eq!(
            concerns.iter().map(|it| (it.health(), &*it.cause)).collect::<Vec<_>>(),
            [
                (v1::Health::Red, "component count (task 2 in slot w1/0) failed: wrong password"),
                (v1::Health::Amber, "component words (task 2 in slot w1/0) has a problem: broker down"),
            ]
        );
    }

    #[test]
    fn the_most_severe_issue_of_each_code_is_reported_for_all_slots() {
        use v1::Health::{Amber, Green, Red};
        let mut history = History::new(1);
        history.submits("words", None);
        let issue = |health: v1::Health, code, cause: &str| v1::ComponentIssue {
            health: health.into(),
            code,
            cause: cause.to_owned(),
            next_step: "act".to_owned(),
        };
        let mut view = View::default();
        let version = view.progress.entry(("words".to_owned(), 1)).or_default();
        version.components.entry("count".to_owned()).or_default().issues =
            vec![issue(Amber, 2001, "few"), issue(Green, 2002, "odd\x1b"), issue(Red, 2001, "most")];
        let concerns = concerns(&history.state, &view, None);
        assert_eq!(
            concerns.iter().map(|it| (it.health(), &*it.code, &*it.cause)).collect::<Vec<_>>(),
            [(Red, "SQ2001", "component count: most"), (Amber, "SQ2002", "component count: odd ")]
        );
    }
}
