//! Renders executor placements and slot processes.

use serde_json::{Value, json};
use squall_api::model;
use squall_api::names::slot_state as state;
use squall_proto::v1;

use crate::output::{Table, slot, usage};

/// Formats an executor as Storm does: `count[3 5]`.
pub fn named(component: &str, first: u32, last: u32) -> String {
    format!("{component}[{first} {last}]")
}

/// Renders executors with their slots. Unplaced ones follow with their reasons, except those that are migrating.
pub fn executors(executors: &[v1::Executor], moving: bool) -> String {
    let mut table = Table::new(["EXECUTOR", "SLOT"]);
    for it in executors {
        table.row([named(&it.component, it.first_task, it.last_task), slot(it.slot.as_ref())]);
    }
    let missing: Vec<_> =
        executors.iter().filter(|it| it.slot.is_none() && (it.reason.is_some() || !moving)).cloned().collect();
    table.text("no executors") + &unplaced(&missing)
}

/// Renders a topology's processes and their states.
pub fn processes(slots: &[v1::SlotStatus]) -> String {
    let mut table = Table::new(["SLOT", "PROCESS", "PID", "ADDRESS", "FAILED", "CPU", "MEMORY", "DISK"]);
    for it in slots {
        let pid = if it.pid == 0 { "-".to_owned() } else { it.pid.to_string() };
        let address = if it.address.is_empty() { "-" } else { &it.address };
        let cells = [slot(it.slot.as_ref()), state(it).to_owned(), pid, address.to_owned(), it.failures.to_string()];
        table.row(cells.into_iter().chain(usage(it.usage)));
    }
    let notes = slots.iter().filter(|it| !it.text.is_empty());
    let notes: String = notes.map(|it| format!("{}: {}\n", slot(it.slot.as_ref()), it.text)).collect();
    if slots.is_empty() { notes } else { table.text("") + &notes }
}

/// Converts a slot's process to JSON.
pub fn process(it: &v1::SlotStatus) -> Value {
    json!(model::SlotStatus::from(it))
}

/// Renders unplaced executors by reason, with the suggested fix. Returns an empty string if there are none.
pub fn unplaced(executors: &[v1::Executor]) -> String {
    let mut reasons: Vec<(v1::Concern, Vec<String>)> = Vec::new();
    for it in executors {
        let (reason, name) = (it.reason.clone().unwrap_or_default(), named(&it.component, it.first_task, it.last_task));
        let same = |(known, _): &&mut (v1::Concern, Vec<String>)| {
            (&known.cause, &known.next_step) == (&reason.cause, &reason.next_step)
        };
        match reasons.iter_mut().find(same) {
            Some((_, names)) => names.push(name),
            None => reasons.push((reason, vec![name])),
        }
    }
    reasons.iter().map(|(reason, names)| without_place(reason, names)).collect()
}

fn without_place(reason: &v1::Concern, names: &[String]) -> String {
    const SHOWN: usize = 3;
    let more = if names.len() > SHOWN { format!(" and {} more", names.len() - SHOWN) } else { String::new() };
    let shown = names[..names.len().min(SHOWN)].join(", ");
    let why = if reason.cause.is_empty() { "the leader has not run the scheduler yet" } else { &reason.cause };
    let next = if reason.next_step.is_empty() { String::new() } else { format!("  next: {}\n", reason.next_step) };
    format!("not placed: {shown}{more}: {why}\n{next}")
}

/// Converts an executor to JSON.
pub fn executor(it: &v1::Executor) -> Value {
    json!(model::Executor::from(it))
}

/// Converts a slot to JSON.
pub fn place(slot: &v1::Slot) -> Value {
    json!(model::Slot::from(slot))
}
