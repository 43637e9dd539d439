//! Writes a first topology file for a sample of data.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use squall::DataType;
use squall_connectors::file;
use squall_formats::{Disorder, Field, Fields, Sample, infer_stream};

use crate::document::write::{key, string};
use crate::model::Pipeline;
use crate::problem::printable;

/// A `max_delay` that is longer than the years 1 to 9999.
const UNLIMITED_DELAY: &str = "3660000d";

/// Returns a topology file that reads `sample` and prints its rows. Guesses about the data become comments that
/// start with `# Check: `.
///
/// `sample` is a file, a folder or a pattern. For `-` or a pipe, the topology reads standard input.
///
/// # Errors
/// Returns the cause if the sample cannot be read or its fields cannot be inferred.
pub fn scaffold(name: &str, sample: &Path) -> Result<String, String> {
    let path = sample.to_str().ok_or("the path is not UTF-8")?;
    let (path, mut inferred) = infer(path)?;
    let fields = std::mem::replace(&mut inferred.options.fields, Fields::new());
    let mut file = format!("name = {}\n\n", string(name));
    file += &match path {
        Some(path) => {
            format!("[params]\ninput = {}\n\n[spout.events]\ntype = \"file\"\npath = \"${{input}}\"\n", string(&path))
        }
        None => "[spout.events]\ntype = \"stdin\"\n".to_owned(),
    };
    for (option, value) in table(&inferred.options)?.iter().filter(|(option, _)| *option != "max_record_size") {
        file += &format!("{option} = {}\n", value.to_string().replace("${", "$${"));
    }
    let time = fields.columns().into_iter().find(|column| column.data_type == DataType::Timestamp);
    if let Some(time) = &time {
        file += &event_time(&time.name, inferred.disorder.as_ref());
    }
    file += "\n[spout.events.fields]\n";
    file.extend(inferred.notes.iter().map(|note| format!("# Check: {}\n", printable(note))));
    for (name, field) in fields.iter() {
        file += &format!("{} = {}\n", key(name), declaration(field)?.replace("${", "$${"));
    }
    file += "\n[bolt.selected]\nsql = \"SELECT * FROM events\"\n";
    file += "\n[sink.out]\ntype = \"stdout\"\ninput = \"selected\"\nformat = \"json\"\n";
    let checked = Pipeline::parse(name, file.as_bytes(), &[]);
    checked.map(|_| file).map_err(|invalid| invalid.problems()[0].message.clone())
}

/// Returns comments that propose an `event_time` with which no row of the sample is late. Both kinds of source end, so
/// a late row of other input can fail the run.
fn event_time(field: &str, disorder: Option<&Disorder>) -> String {
    let (max_delay, finding) = match disorder {
        Some(Disorder { is_complete: true, max_delay, .. }) if max_delay.is_zero() => {
            (round_up(*max_delay), "The sample is in order.".to_owned())
        }
        Some(Disorder { is_complete: true, max_delay, .. }) => {
            (round_up(*max_delay), format!("The sample is up to {} out of order.", round_up(*max_delay)))
        }
        _ => (
            UNLIMITED_DELAY.to_owned(),
            "Not all rows were measured, so this keeps every window open until the input ends. If the input is sorted\n\
             # or live, lower max_delay to get results sooner and to use less memory."
                .to_owned(),
        ),
    };
    format!(
        "# Windows need an event time. Rows that are more than max_delay out of order are late.\n# {finding}\n\
         # event_time = {{ field = {}, max_delay = \"{max_delay}\", on_late = \"fail\" }}\n",
        string(field)
    )
}

/// Returns the next whole number of minutes, hours or days above `delay`.
fn round_up(delay: Duration) -> String {
    let (seconds, unit) = match delay.as_secs() {
        0..3_600 => (60, 'm'),
        3_600..86_400 => (3_600, 'h'),
        _ => (86_400, 'd'),
    };
    format!("{}{unit}", delay.as_secs() / seconds + 1)
}

/// Returns the `path` of a file source, or `None` for standard input, and the options that read the sample.
fn infer(path: &str) -> Result<(Option<String>, Sample), String> {
    let sample = if matches!(path, "-" | "/dev/stdin") {
        infer_stream(io::stdin(), "stdin")
    } else if fs::metadata(path).is_ok_and(|it| !it.is_file() && !it.is_dir()) {
        infer_stream(File::open(path).map_err(|error| format!("cannot read {path}: {error}"))?, path)
    } else {
        return file::sample(path).map(|(path, sample)| (Some(path), sample));
    };
    sample.map(|sample| (None, sample)).map_err(|error| error.to_string())
}

fn table(value: &impl Serialize) -> Result<toml::Table, String> {
    toml::Table::try_from(value).map_err(|error| error.to_string())
}

/// Returns a field's type alone, or a table that starts with its type.
fn declaration(field: &Field) -> Result<String, String> {
    let mut options = table(field)?;
    let kind = options.remove("type").ok_or("a field has no type")?;
    let plain = |value: &toml::Value| match value.as_array().map(Vec::as_slice) {
        Some([only]) => only.to_string(),
        _ => value.to_string(),
    };
    let options: String = options.iter().map(|(option, value)| format!(", {option} = {}", plain(value))).collect();
    Ok(if options.is_empty() { kind.to_string() } else { format!("{{ type = {kind}{options} }}") })
}
