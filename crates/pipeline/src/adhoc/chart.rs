//! Chooses a view that suits the columns of a result.

use squall::{Column, DataType, View};
use squall_sql::StreamSchema;

use crate::document::write::string;

/// The most numbers in one line chart.
const MAX_LINES: usize = 4;
/// The columns of a window that only repeat `window_start`.
const WINDOW_ENDS: [&str; 2] = ["window_end", "window_time"];

/// Returns the options of a view of the result, other than its input.
pub(super) fn options(schema: &StreamSchema) -> String {
    let key = schema.unique_keys().next().map_or(&[][..], Vec::as_slice);
    let has_start = schema.columns.iter().any(|column| column.name == "window_start");
    let (mut times, mut numbers, mut labels) = (Vec::new(), Vec::new(), Vec::new());
    for (index, Column { name, data_type, .. }) in schema.columns.iter().enumerate() {
        match data_type.base() {
            _ if has_start && WINDOW_ENDS.contains(&name.as_str()) => {}
            DataType::Timestamp if key.is_empty() || key.contains(&index) => times.push(string(name)),
            DataType::Timestamp => {}
            DataType::Int | DataType::Float if !key.contains(&index) => numbers.push(string(name)),
            _ => labels.push(string(name)),
        }
    }
    match (times.as_slice(), labels.as_slice(), numbers.as_slice()) {
        ([x], [], [_, ..]) => {
            format!("type = \"line\"\nx = {x}\ny = [{}]\n", numbers[..numbers.len().min(MAX_LINES)].join(", "))
        }
        ([x], [series], [y, ..]) => format!("type = \"line\"\nx = {x}\ny = {y}\nseries = {series}\n"),
        ([], [x], [y, ..]) if schema.is_updating() => format!("type = \"bar\"\nx = {x}\ny = {y}\n"),
        ([], [], [y]) if schema.unique_keys().any(Vec::is_empty) => format!("type = \"number\"\ny = {y}\n"),
        _ => {
            let names: Vec<_> = schema.columns.iter().take(View::MAX_FIELDS).map(|it| string(&it.name)).collect();
            format!("type = \"table\"\ncolumns = [{}]\n", names.join(", "))
        }
    }
}
