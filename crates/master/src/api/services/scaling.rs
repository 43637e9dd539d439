//! Validates autoscaling settings, reserves tasks for autoscaling, and describes its advice and decisions.

use std::collections::BTreeMap;

use squall_control::scaling::{Advice, DecisionKind, Limit, Policy, Range};
use squall_control::{Autoscale, Decided, Deployed, State, Submit};
use squall_proto::v1;
use squall_types::cluster::TopologyName;
use squall_types::topology::Topology;
use squall_types::{ComponentId, codes};

use super::{overrides, read};
use crate::api::fault::{Answer, Fault};
use crate::soft_state::View;

fn invalid(cause: impl ToString) -> Fault {
    let next_step = "correct the setting; squall autoscale --help describes the ranges";
    Fault::new(tonic::Code::InvalidArgument, codes::BAD_REQUEST, cause.to_string(), next_step)
}

/// Checks a submission's autoscaling ranges. Gives each component a parallelism within its range, and enough tasks for
/// its maximum. Returns a warning for each chain that scaling will split.
pub(super) fn reserve(submit: &mut Submit) -> Answer<Vec<String>> {
    let mut topology = read::topology(&submit.description)?;
    for component in &mut topology.components {
        if let Some(range) = submit.config.get(&format!("{}.{}", component.id, Policy::RANGE)) {
            component.config.insert(Policy::RANGE.to_owned(), range.as_str().into());
        }
    }
    let ranges = Policy::declared(&topology).map_err(invalid)?.ranges;
    if ranges.is_empty() {
        return Ok(Vec::new());
    }
    let sizes = topology.components.iter().filter_map(|it| {
        let range = ranges.get(&it.id)?;
        Some((it.id.clone(), range.fit(it.parallelism, u32::MAX), it.tasks.max(range.max())))
    });
    submit.description = overrides::resized(&submit.description, sizes)?.into();
    read::topology(&submit.description)?;
    split_chains(topology, &ranges)
}

fn split_chains(topology: Topology, ranges: &BTreeMap<ComponentId, Range>) -> Answer<Vec<String>> {
    let checked = read::checked(topology)?;
    let warning = |index| {
        let (parent, child) =
            (&checked.component(checked.local_parent(index)?.component).id, &checked.component(index).id);
        (ranges.get(parent) != ranges.get(child)).then(|| {
            let advice = "if both can have several tasks, give them the same range to keep them in one chain";
            format!("scaling will separate {child} from {parent}; {advice}")
        })
    };
    Ok((0..checked.components().len()).filter_map(warning).collect())
}

/// Validates a request to change a topology's autoscaling.
pub(super) fn change(request: v1::AutoscaleRequest) -> Answer<Autoscale> {
    read::few("ranges", request.ranges.len() + request.remove.len())?;
    let added = request.ranges.into_iter().map(|it| (it.component, Some(Range::new(it.min, it.max))));
    let mut ranges = BTreeMap::new();
    for (id, range) in added.chain(request.remove.into_iter().map(|id| (id, None))) {
        // Component names follow the same rules as topology names.
        TopologyName::new(&id).map_err(|_| Fault::field("ranges", "a component id is not valid"))?;
        if ranges.insert(ComponentId::from(id.as_str()), range.transpose().map_err(invalid)?).is_some() {
            return Err(invalid(format!("component {id} is named twice")));
        }
    }
    Ok(Autoscale { name: read::parsed("name", &request.name)?, ranges, paused: request.paused })
}

/// Returns a version with enough tasks for each component's new maximum, or `None` if the current version has enough.
/// Ignores unknown components, which the replicated state refuses later.
pub(super) fn with_more_tasks(state: &State, change: &Autoscale) -> Answer<Option<Submit>> {
    if let Some(topology) = state.topology(&change.name).filter(|_| change.ranges.values().any(Option::is_some)) {
        super::storm_jar::refuse(topology, "scale automatically", "use `squall rebalance NAME -e COMPONENT=N`")?;
    }

    let is_known = |topology: &&Deployed| change.ranges.keys().all(|id| topology.tasks(id).is_some());
    let Some(topology) = state.topology(&change.name).filter(is_known) else { return Ok(None) };
    let maxima = change.ranges.iter().filter_map(|(id, range)| Some((id.clone(), range.as_ref()?.max())));
    let tasks: BTreeMap<_, _> = maxima.filter(|(id, max)| topology.tasks(id) < Some(*max)).collect();
    if tasks.is_empty() {
        return Ok(None);
    }
    super::rebalance::version(topology, overrides::with_tasks(topology, &tasks)?, None).map(Some)
}

/// Describes a topology's settings, advice and decisions. A hot key is named only if the caller `sees_rows`.
pub(crate) fn describe(state: &State, view: &View, topology: &Deployed, sees_rows: bool) -> v1::Scaling {
    let (policy, report) = (state.scaling_policy(topology), view.scaling.topologies.get(topology.name()));
    let range = |(id, range): (&ComponentId, &Range)| v1::ScalingRange {
        component: id.to_string(),
        min: range.min(),
        max: range.max(),
    };
    let waiting = report.map_or(Some("its load has not been measured"), |it| it.waiting.as_deref());
    v1::Scaling {
        topology: topology.name().to_string(),
        ranges: policy.ranges.iter().map(range).collect(),
        paused: policy.paused,
        waiting: waiting.unwrap_or_default().to_owned(),
        advice: report.into_iter().flat_map(|it| &it.advice).map(|it| advice(it, sees_rows)).collect(),
        decisions: state.scaling(topology.name()).decisions().iter().map(decision).collect(),
        imbalance: report.and_then(|it| it.imbalance.clone()).unwrap_or_default(),
    }
}

/// Describes the topologies that scale automatically or have advice that needs action. Omits past decisions and all
/// other advice.
pub(super) fn notable(state: &State, view: &View, sees_rows: bool) -> Vec<v1::Scaling> {
    let running = state.topologies().values().filter(|it| !it.is_finished());
    let trimmed = running.map(|topology| {
        let mut it = describe(state, view, topology, sees_rows);
        it.advice.retain(|it| it.recommended != it.executors || !it.limit_text.is_empty());
        v1::Scaling { decisions: Vec::new(), ..it }
    });
    trimmed.filter(|it| !it.ranges.is_empty() || !it.advice.is_empty() || !it.imbalance.is_empty()).collect()
}

fn advice(it: &Advice, sees_rows: bool) -> v1::ScalingAdvice {
    let limit = match it.limit {
        None => v1::ScalingLimit::Unspecified,
        Some(Limit::HotKey { .. }) => v1::ScalingLimit::HotKey,
        Some(Limit::Partitions(_)) => v1::ScalingLimit::Partitions,
        Some(Limit::Tasks(_)) => v1::ScalingLimit::Tasks,
        Some(Limit::Cores) => v1::ScalingLimit::Cores,
        Some(Limit::SlowSink) => v1::ScalingLimit::SlowSink,
        Some(Limit::Maximum(_)) => v1::ScalingLimit::Maximum,
        Some(Limit::NoGain) => v1::ScalingLimit::NoGain,
    };
    v1::ScalingAdvice {
        components: it.components.iter().map(ToString::to_string).collect(),
        executors: it.executors,
        recommended: it.recommended,
        utilization: it.utilization,
        arithmetic: it.arithmetic(),
        limit: limit.into(),
        limit_text: it.limit.as_ref().map_or_default(|limit| limit.describe(sees_rows)),
    }
}

fn decision(Decided { at, decision, .. }: &Decided) -> v1::ScalingDecision {
    use v1::scaling_decision::Kind;
    let kind = match decision.kind {
        DecisionKind::Grow(_) => Kind::Grow,
        DecisionKind::Shrink => Kind::Shrink,
        DecisionKind::Undo => Kind::Undo,
        DecisionKind::Spread { .. } => Kind::Spread,
        DecisionKind::Clamp => Kind::Clamp,
        DecisionKind::Hold { .. } => Kind::Hold,
    };
    let changes = decision.changes.iter();
    let changes = changes.map(|(id, it)| v1::ScalingChange { component: id.to_string(), from: it.from, to: it.to });
    v1::ScalingDecision {
        at_ms: at.get(),
        kind: kind.into(),
        changes: changes.collect(),
        reason: decision.reason.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use squall_control::Command;

    use super::*;
    use crate::testing::{History, topology};

    fn deployed(history: &History) -> &Deployed {
        history.state.topology(&topology("words")).unwrap()
    }

    fn size(history: &History) -> (u32, u32) {
        let count = deployed(history).shape().checked().component(1);
        (count.parallelism, count.tasks)
    }

    fn update(history: &History, range: &str) -> Answer<Submit> {
        let description = deployed(history).current().description.to_string();
        let mut submit = super::super::rebalance::version(deployed(history), description, None)?;
        submit.config.insert("count.squall.autoscale".to_owned(), range.to_owned());
        reserve(&mut submit).map(|_| submit)
    }

    #[test]
    fn a_submission_gets_tasks_for_its_maximum_and_starts_at_its_minimum() {
        let mut history = History::new(1);
        history.submits("words", None);
        for (range, cause) in [("8..1", "invalid range"), ("1..500", "key group")] {
            let fault = update(&history, range).unwrap_err();
            assert!(fault.failure().cause.contains(cause), "{}", fault.failure().cause);
        }
        let submit = update(&history, "2..8").unwrap();
        history.done(Command::Submit(Box::new(submit)));
        assert_eq!(size(&history), (2, 8));
        let shown = notable(&history.state, &View::default(), false);
        assert_eq!(shown[0].ranges, [v1::ScalingRange { component: "count".to_owned(), min: 2, max: 8 }]);
    }

    #[test]
    fn only_a_maximum_above_the_tasks_creates_a_version() {
        let mut history = History::new(1);
        history.submits("words", None);
        let request = |max, remove: &[&str]| v1::AutoscaleRequest {
            name: "words".to_owned(),
            ranges: vec![v1::ScalingRange { component: "count".to_owned(), min: 1, max }],
            remove: remove.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        assert!(change(request(0, &[])).is_err() && change(request(2, &["count"])).is_err());
        let more = |history: &History, max| with_more_tasks(&history.state, &change(request(max, &[])).unwrap());
        let submit = more(&history, 6).unwrap().unwrap();
        history.done(Command::Submit(Box::new(submit)));
        assert_eq!((size(&history), more(&history, 6).unwrap()), ((1, 6), None));
        assert!(more(&history, 500).is_err(), "there are 128 key groups");
    }
}
