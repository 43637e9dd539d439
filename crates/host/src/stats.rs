//! Converts a slot's metrics to the message that its worker expects.

use prost::Message as _;
use squall_component::health::Severity;
use squall_component::metrics::{
    ComponentSnapshot, ComponentStatus, Latency, Snapshot, TaskLoad, UserSnapshot, UserSnapshotExt as _,
};
use squall_proto::{internal, v1};
use squall_runtime::Traffic;
use squall_types::cluster::SlotId;
use squall_types::{Spread, codes};

/// Converts a slot's metrics. The daemon adds the slot's identity.
pub(super) fn of(snapshot: &Snapshot, statuses: &[ComponentStatus], traffic: Traffic) -> v1::SlotStats {
    let here = snapshot.components.iter().zip(statuses).filter(|(component, _)| !component.tasks.is_empty());
    let components = here.map(|(it, status)| component(it, status, snapshot.at_ns)).collect();
    let Traffic { slots_lost, refused, .. } = traffic;
    fitting(v1::SlotStats { at_ns: snapshot.at_ns, components, slots_lost, refused, ..v1::SlotStats::default() })
}

/// Adds the peers that a slot cannot reach to its heartbeat.
pub(super) fn add_unreached(beat: &mut internal::Beat, unreached: Vec<(SlotId, String)>) {
    for (slot, text) in unreached {
        beat.unreached_slots.push((&slot).into());
        beat.unreached.push(text);
    }
}

/// The size limit of a message with metrics. A larger one would end the slot's stream to its daemon.
const LARGEST: usize = 1 << 20;

/// Shrinks the metrics to fit in a message, by dropping the user-defined ones, or at worst all of them.
pub(super) fn fitting(mut stats: v1::SlotStats) -> v1::SlotStats {
    if stats.encoded_len() > LARGEST {
        for component in &mut stats.components {
            (component.counters, component.gauges, component.task_loads) = Default::default();
            (component.histograms, component.texts, component.task_times) = Default::default();
        }
    }
    if stats.encoded_len() > LARGEST {
        stats.components = stats.components.first().map(stand_in).into_iter().collect();
    }
    stats
}

/// Returns an entry that says that the metrics were dropped. They include the components' problems, so status would
/// otherwise be green whatever happens.
fn stand_in(first: &v1::ComponentStats) -> v1::ComponentStats {
    let issue = v1::ComponentIssue {
        health: v1::Health::Amber.into(),
        code: codes::NO_METRICS.number().into(),
        cause: format!("the metrics of its slot exceed {} MiB, so the slot's state is unknown", LARGEST >> 20),
        next_step: "spread the topology over more slots, or split it".to_owned(),
    };

    v1::ComponentStats {
        component: first.component.clone(),
        is_spout: first.is_spout,
        tasks: first.tasks,
        issues: vec![issue],
        ..v1::ComponentStats::default()
    }
}

fn component(it: &ComponentSnapshot, status: &ComponentStatus, now_ns: u64) -> v1::ComponentStats {
    let (total, queues) = (&it.total, it.lanes.iter().filter(|lane| !lane.chained && !it.is_spout));
    let oldest = total.oldest_pending_ns.map_or(0, |since| now_ns.saturating_sub(since));
    let inputs = it.inputs.iter().map(|input| v1::InputStats {
        from: input.from.to_string(),
        stream: input.stream.to_string(),
        taken: input.taken,
    });
    let age_ms = |since_ns: u64| now_ns.saturating_sub(since_ns) / 1_000_000;
    let task_times = status.task_times.iter().map(|(task, time)| v1::TaskTime {
        task: task.get().into(),
        event_time: time.mark.map(Into::into),
        unchanged_ms: age_ms(time.changed_ns),
        previous_ms: age_ms(time.previous_ns),
    });
    let problem = status.report.clone().map(|it| v1::TaskProblem {
        public_cause: it.public_cause,
        ..v1::TaskProblem::new(it.task, it.fatal, &it.kind, it.cause)
    });
    let issues = status.issues.iter().map(|it| v1::ComponentIssue {
        health: if it.severity == Severity::Red { v1::Health::Red } else { v1::Health::Amber }.into(),
        code: it.code.number().into(),
        cause: it.cause.clone(),
        next_step: it.next_step.clone(),
    });
    let UserSnapshot { counters, gauges, spreads, .. } = &it.user;
    v1::ComponentStats {
        component: it.id.to_string(),
        is_spout: it.is_spout,
        tasks: u32::try_from(it.tasks.len()).unwrap_or(u32::MAX),
        executed: total.executed,
        emitted: total.emitted,
        transferred: total.transferred,
        acked: total.acked,
        failed: total.failed,
        timed_out: total.timed_out,
        lost: total.lost,
        given_up: total.given_up,
        pending: total.pending,
        oldest_pending_ms: oldest / 1_000_000,
        busy_ns: total.busy_ns,
        restarts: total.restarts,
        errors: total.errors.failures,
        panics: total.errors.panics,
        last_error: total.errors.last.as_deref().map_or_else(String::new, truncate_error),
        execute: spread(&total.execute),
        process: spread(&total.process),
        complete: spread(&total.complete),
        queued_rows: queues.clone().map(|lane| u64::from(lane.queued_rows)).sum(),
        bound_rows: queues.map(|lane| u64::from(lane.bound_rows)).sum(),
        senders_blocked_ns: it.senders_blocked_ns,
        blocked_ns: it.blocked_ns,
        lanes: u32::try_from(it.lanes.len()).unwrap_or(u32::MAX),
        inputs: inputs.collect(),
        counters: counters.clone().into_iter().collect(),
        gauges: gauges.clone().into_iter().collect(),
        histograms: spreads.iter().map(|(name, spread)| (name.clone(), v1::Spread::from(spread))).collect(),
        texts: it.user.text_metrics().map(|(name, text)| (name.clone(), text.clone())).collect(),
        event_time: status.mark.map(Into::into),
        task_times: task_times.collect(),
        opening: status.is_opening,
        proven: status.is_proven,
        doubt: status.doubt.clone(),
        stopped: false,
        problem,
        issues: issues.collect(),
        task_loads: status.task_loads.iter().map(task_load).collect(),
    }
}

fn task_load(it: &TaskLoad) -> v1::TaskLoad {
    let (top_key, top_key_percent) = it.top_key.clone().unwrap_or_default();
    v1::TaskLoad { task: it.task.get().into(), rows: it.rows, busy_ns: it.busy_ns, top_key, top_key_percent }
}

/// Truncates an error message. The slot's log has the rest.
fn truncate_error(error: &str) -> String {
    const LONGEST: usize = 1 << 10;
    error[..error.floor_char_boundary(LONGEST)].to_owned()
}

fn spread(latency: &Latency) -> Option<v1::Spread> {
    let spread: Spread = latency.spread();
    (spread.count() > 0).then(|| (&spread).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stats(components: usize, text: usize) -> v1::SlotStats {
        let texts = [("t".to_owned(), "x".repeat(text))].into();
        let component = v1::ComponentStats { component: "c".repeat(64), texts, ..v1::ComponentStats::default() };
        v1::SlotStats { at_ns: 7, components: vec![component; components], ..v1::SlotStats::default() }
    }

    #[test]
    fn oversized_stats_drop_user_metrics_and_then_everything() {
        let kept = |components, text| {
            let fitting = fitting(stats(components, text));
            assert!(fitting.encoded_len() <= LARGEST && fitting.at_ns == 7);
            (fitting.components.len(), fitting.components.first().map(|it| it.texts.len()))
        };
        assert_eq!(kept(3, 16 << 10), (3, Some(1)));
        assert_eq!(kept(100, 16 << 10), (100, Some(0)));
        assert_eq!(kept(20_000, 0), (1, Some(0)));

        let issues = fitting(stats(20_000, 0)).components.remove(0).issues;
        assert_eq!(issues[0].health(), v1::Health::Amber);
    }
}
