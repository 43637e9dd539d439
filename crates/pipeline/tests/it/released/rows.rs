//! Reads the output of a resumed topology, and compares it with that of the release. The cluster tests include this
//! module too.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::files::{entries, has_extension, name};

/// The name of a subfolder of `out/`, and a row in it.
pub type Row = (String, Value);

/// Selects the files of a sink. The name of an unfinished file starts with a dot.
#[derive(Clone, Copy, PartialEq)]
pub enum Files {
    Finished,
    All,
}

fn read_rows(path: &Path, files: Files) -> Vec<Value> {
    if files == Files::Finished && name(path).starts_with('.') {
        Vec::new()
    } else if path.is_dir() {
        entries(path).iter().flat_map(|path| read_rows(path, files)).collect()
    } else if has_extension(path, "jsonl") {
        fs::read_to_string(path).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    } else {
        Vec::new()
    }
}

pub fn read_output(out: &Path, files: Files) -> Vec<Row> {
    let mut rows = Vec::new();
    for sink in entries(out) {
        rows.extend(read_rows(&sink, files).into_iter().map(|row| (name(&sink).to_owned(), row)));
    }
    rows
}

/// Returns the rows that `out/` must have after a case has resumed from `stored`.
pub fn read_expected(case: &Path, stored: &str) -> Vec<Row> {
    let own = case.join(stored).with_extension("txt");
    let path = if own.exists() { own } else { case.join("expected.txt") };
    let text = fs::read_to_string(path).unwrap();

    let pairs = text.lines().map(|line| line.split_once(' ').unwrap());
    let mut rows: Vec<Row> = pairs.map(|(sink, row)| (sink.to_owned(), serde_json::from_str(row).unwrap())).collect();

    // A recovery also finishes the files of the killed run.
    if stored == "killed/state" {
        rows.extend(read_output(&case.join("killed/out"), Files::All));
    }

    rows
}

/// Compares float columns with a tolerance, because their last digits depend on the order of the rows. Release 0.2.0
/// wrote a date as a timestamp.
fn is_same(expected: &Value, actual: &Value) -> bool {
    match (expected, actual) {
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(column, a)| b.get(column).is_some_and(|b| is_same(a, b)))
        }
        _ if expected.is_f64() && actual.is_f64() => {
            let expected = expected.as_f64().unwrap();
            let actual = actual.as_f64().unwrap();

            (expected - actual).abs() <= 1e-9 * expected.abs().max(1.0)
        }
        (Value::String(time), Value::String(day)) if time.strip_suffix("T00:00:00Z") == Some(day) => true,
        _ => expected == actual,
    }
}

/// Returns the rows that an output adds, or removes with a negative weight. A Debezium event can do both.
fn changes(rows: &[Row]) -> Vec<(&str, &Value, i64)> {
    let mut changes = Vec::new();

    for (sink, row) in rows {
        if row.get("op").is_some() {
            changes.push((sink.as_str(), &row["before"], -1));
            changes.push((sink.as_str(), &row["after"], 1));
        } else {
            changes.push((sink.as_str(), row, 1));
        }
    }

    changes.retain(|(_, row, _)| !row.is_null());
    changes
}

/// Fails with a line for each unexpected or missing row.
///
/// Only the net change of an updating result counts, because its steps depend on the times of the checkpoints.
pub fn compare(actual: &[Row], expected: &[Row]) -> Result<(), String> {
    let missing = changes(expected).into_iter().map(|(sink, row, weight)| (sink, row, -weight));
    let mut surpluses: Vec<(&str, &Value, i64)> = Vec::new();

    for (sink, row, weight) in missing.chain(changes(actual)) {
        match surpluses.iter_mut().find(|(known_sink, known, _)| *known_sink == sink && is_same(known, row)) {
            Some((_, _, surplus)) => *surplus += weight,
            None => surpluses.push((sink, row, weight)),
        }
    }

    let mut lines = Vec::new();
    for (sink, row, surplus) in surpluses {
        if surplus != 0 {
            let direction = if surplus > 0 { "many" } else { "few" };
            lines.push(format!("{sink} has {} too {direction} of the row {row}", surplus.abs()));
        }
    }

    lines.sort();
    if lines.is_empty() { Ok(()) } else { Err(lines.join("\n")) }
}
