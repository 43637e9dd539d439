//! Renders the metrics of `squall top` as tables or JSON.

use serde_json::{Value, json};
use squall_api::model::TopologyMetrics;
use squall_api::names::watermark;
use squall_api::rates::{Component, Edge, Queue, Topology};
use squall_proto::v1;
use squall_types::{Mark, Spread};

use crate::output::{Grouped, Micros, Table, View, health, size, slot};

/// The metrics shown in one refresh.
pub struct Metrics {
    /// Topologies that are reporting.
    pub topologies: Vec<Topology>,
    /// Processes whose reports are missing.
    pub silent: Vec<v1::SilentSlot>,
}

fn rounded(rate: f64) -> String {
    if rate > 0.0 && rate < 10.0 { format!("{rate:.1}") } else { Grouped(rate.round() as u64).to_string() }
}

fn percent(share: f64) -> String {
    format!("{:.0}%", (share * 100.0).min(999.0))
}

fn latency(spread: &Spread, share: f64) -> String {
    spread
        .quantile(share)
        .map_or_else(String::new, |ns| if ns < 1_000 { format!("{ns} ns") } else { Micros(ns / 1_000).to_string() })
}

fn fill(queue: &Queue) -> String {
    if queue.bound == 0 { String::new() } else { percent(queue.rows as f64 / queue.bound as f64) }
}

impl View for Metrics {
    fn text(&self, wide: bool) -> String {
        let silent: String = self.silent.iter().map(silent_slot).collect();
        if self.topologies.is_empty() {
            return format!("no processes are reporting metrics\n{silent}");
        }
        let tables =
            self.topologies.iter().map(|topology| render_topology(topology, wide)).collect::<Vec<_>>().join("\n");
        if silent.is_empty() { tables } else { format!("{tables}\n{silent}") }
    }

    fn json(&self) -> Value {
        let silent =
            |it: &v1::SilentSlot| json!({ "topology": it.topology, "slot": slot(it.slot.as_ref()), "why": it.why });
        json!({
            "topologies": self.topologies.iter().map(TopologyMetrics::from).collect::<Vec<_>>(),
            "silent": self.silent.iter().map(silent).collect::<Vec<_>>(),
        })
    }
}

fn silent_slot(it: &v1::SilentSlot) -> String {
    let why: String = it.why.chars().filter(|letter| !letter.is_control()).take(200).collect();
    format!("no metrics from {} of {}: {why}\n", slot(it.slot.as_ref()), it.topology)
}

fn render_topology(topology: &Topology, wide: bool) -> String {
    let spouts = || topology.components.iter().filter(|it| it.is_spout);
    let mut complete = Spread::default();
    spouts().for_each(|spout| complete.merge(&spout.complete));
    let pending = Grouped(spouts().map(|it| it.pending).sum());
    let mut text = format!("{}: {} process(es), {pending} pending", topology.name, topology.slots);
    if complete.count() > 0 {
        text += &format!(", complete p50 {}, p99 {}", latency(&complete, 0.5), latency(&complete, 0.99));
    }
    text += &format!(
        "\ninput/s: {} emitted, {} acked, {} failed\n",
        rounded(spouts().map(|it| it.emitted).sum()),
        rounded(spouts().map(|it| it.acked).sum()),
        rounded(spouts().map(|it| it.failed).sum()),
    );
    text += &components(&topology.components, wide).text("no components");
    text += &progress(&topology.components);
    text += &state(&topology.components);
    text += &edges(&topology.edges).text("no edges");
    for (it, problem) in topology.components.iter().filter_map(|it| Some((it, it.problem.as_ref()?))) {
        let cause: String = problem.cause.chars().filter(|letter| !letter.is_control()).take(200).collect();
        text += &format!("{}: {}: {cause}\n", it.id, if problem.fatal { "failed" } else { "problem" });
    }
    for (it, issue) in topology.components.iter().flat_map(|it| it.issues.iter().map(move |issue| (it, issue))) {
        let cause: String = issue.cause.chars().filter(|letter| !letter.is_control()).take(200).collect();
        text += &format!("{}: {}: {cause} [{}]\n", it.id, health(issue.severity().into()), issue.code_name());
    }
    for it in topology.components.iter().filter(|it| it.errors > 0) {
        let last: String = it.last_error.chars().filter(|letter| !letter.is_control()).take(200).collect();
        text += &format!("{}: {} errors and panics, most recent: {last}\n", it.id, Grouped(it.errors));
    }
    text
}

fn components(components: &[Component], wide: bool) -> Table {
    let mut heads = vec!["COMPONENT", "TASKS", "IN/S", "OUT/S", "ACKED/S", "FAILED/S", "BUSY", "BLOCKED", "QUEUE"];
    heads.extend(["EXECUTE P50", "P99", "PROCESS P50", "P99"]);
    if wide {
        heads.extend(["PENDING", "OLDEST", "ERRORS", "CUSTOM"]);
    }
    let mut table = Table::new(heads);
    for it in components {
        let taken = if it.is_spout { String::new() } else { rounded(it.executed) };
        let process = if it.is_spout { &it.complete } else { &it.process };
        let mut cells = vec![it.id.clone(), it.tasks.to_string(), taken, rounded(it.emitted), rounded(it.acked)];
        cells.extend([rounded(it.failed), percent(it.busy), percent(it.blocked), fill(&it.queue)]);
        cells.extend([latency(&it.execute, 0.5), latency(&it.execute, 0.99)]);
        cells.extend([latency(process, 0.5), latency(process, 0.99)]);
        if wide {
            let counters = it.counters.iter().map(|(name, count)| format!("{name}={count}"));
            let own: Vec<_> = counters.chain(it.gauges.iter().map(|(name, value)| format!("{name}={value}"))).collect();
            let (pending, oldest) = if it.is_spout {
                (Grouped(it.pending).to_string(), format!("{} ms", Grouped(it.oldest_ms)))
            } else {
                (String::new(), String::new())
            };
            cells.extend([pending, oldest, Grouped(it.errors).to_string(), own.join(" ")]);
        }
        table.row(cells);
    }
    table
}

/// Renders the event time, lag and bad records of the components that have any.
fn progress(components: &[Component]) -> String {
    let mut table = Table::new(["COMPONENT", "WATERMARK", "IDLE", "LAG", "REJECTED", "SKIPPED", "LATE"]);
    let mut is_empty = true;
    for it in components {
        let time = it.mark().and_then(Mark::watermark);
        let idle = if time.is_some() && is_idle(it) { "yes" } else { "" };
        let lag = it.lag().map(|lag| Grouped(u64::try_from(lag).unwrap_or(0)).to_string());
        let count = |name: &str| it.counters.get(name).map_or_default(|count| Grouped(*count).to_string());
        let mut cells = vec![time.map_or_default(watermark), idle.to_owned(), lag.unwrap_or_default()];
        cells.extend(["rejected", "skipped", "late"].map(count));
        if cells.iter().any(|cell| !cell.is_empty()) {
            table.row(std::iter::once(it.id.clone()).chain(cells));
            is_empty = false;
        }
    }
    if is_empty { String::new() } else { table.text("") }
}

/// Renders the stored state of the bolts that have any.
fn state(components: &[Component]) -> String {
    let mut table = Table::new(["COMPONENT", "KEYS", "MEMORY", "DISK", "CACHE HITS", "UPLOADED", "TO DOWNLOAD"]);
    let mut stateful = components.iter().filter(|it| it.gauges.contains_key("state_keys")).peekable();
    if stateful.peek().is_none() {
        return String::new();
    }
    for it in stateful {
        let gauge = |name: &str| it.gauges.get(name).map_or(0, |value| u64::try_from(*value).unwrap_or(0));
        let counter = |name: &str| it.counters.get(name).copied().unwrap_or(0);
        let (reads, misses) = (counter("state_reads"), counter("state_disk_reads"));
        let hits = (reads > 0).then(|| format!("{:.1}%", reads.saturating_sub(misses) as f64 / reads as f64 * 100.0));
        let download = Some(gauge("state_download_bytes")).filter(|bytes| *bytes > 0).map(size);
        table.row([
            it.id.clone(),
            Grouped(gauge("state_keys")).to_string(),
            size(gauge("state_memory_bytes")),
            size(gauge("state_disk_bytes")),
            hits.unwrap_or_default(),
            size(counter("state_uploaded_bytes")),
            download.unwrap_or_default(),
        ]);
    }
    table.text("")
}

fn is_idle(component: &Component) -> bool {
    component.mark().is_some_and(Mark::is_idle)
}

fn edges(edges: &[Edge]) -> Table {
    let mut table = Table::new(["EDGE", "ROWS/S", "QUEUE", "SENDERS WAITING"]);
    for it in edges {
        let stream = if it.stream == "default" { String::new() } else { format!(".{}", it.stream) };
        let name = format!("{}{stream} -> {}", it.from, it.to);
        table.row([name, rounded(it.rows), fill(&it.queue), format!("{:.1}", it.queue.waiting)]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bolts_with_stored_state_have_a_row_with_their_hit_rate() {
        let stateful = Component {
            id: "totals".to_owned(),
            gauges: [("state_keys".to_owned(), 1_200)].into(),
            counters: [("state_reads".to_owned(), 400), ("state_disk_reads".to_owned(), 10)].into(),
            ..Component::default()
        };
        assert_eq!(state(&[Component::default()]), "");
        let text = state(&[Component::default(), stateful]);
        let rows: Vec<Vec<_>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[1..], [["totals", "1,200", "0", "B", "0", "B", "97.5%", "0", "B", "-"]]);
    }
}
