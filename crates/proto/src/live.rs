//! Names, limits and validation of taps, views and health metrics that slots and masters share.

use std::collections::BTreeSet;

use squall_types::setting::Setting;
use squall_types::topology::Checked;
use squall_types::topology::settings::PIPELINE;
use squall_types::{Code, Retry, StreamId, codes, nearest};

use crate::{Failure, v1};

/// The component setting that holds a view's definition. A component with this setting is a view.
pub const VIEW_SETTING: &str = "squall.view";

/// The component setting that marks an `alert` bolt. Each of its tasks sends its firing alerts on the views stream.
pub const ALERT_SETTING: &str = "squall.alert";

/// The typed form of [`ALERT_SETTING`].
pub const IS_ALERT: Setting<bool> = Setting::new(ALERT_SETTING);

/// The start of the name of a task's alert list on the views stream. No component can have such a name.
pub const ALERT_LIST_PREFIX: &str = "__alerts/";

/// The highest number of alerts in a list.
pub const MAX_ALERTS: usize = 1_000;

/// The text metric that holds the reason for a component's latest rejected record.
pub const REJECTION_METRIC: &str = "squall.last_rejection";

/// The text metric that replaces [`REJECTION_METRIC`] for callers that may not see rows.
pub const PUBLIC_REJECTION_METRIC: &str = "squall.last_rejection_public";

/// The gauge that holds the rows of a completed checkpoint that a sink has not committed yet.
pub const STAGED_METRIC: &str = "staged_rows";
/// The gauge of the tasks of a sink that keep their rows back, because their target is down.
pub const DETACHED_METRIC: &str = "tasks_with_backlog";

/// The topology setting that holds the guarantee of each sink, as `{"SINK": {"level": "…", "reasons": ["…"]}}`.
pub const GUARANTEES_SETTING: &str = squall_types::topology::GUARANTEES_SETTING;

/// The topology setting that holds the file from which a pipeline was built.
pub const PIPELINE_SETTING: &str = PIPELINE.key();

/// The name under which a tap reads a component's recent rejected, skipped and late records.
pub const SAMPLES_STREAM: &str = "__samples";

/// The rate of a tap that requests none, in rows per second.
pub const DEFAULT_TAP_RATE: u32 = 20;

/// The highest rate of a tap, in rows per second.
pub const MAX_TAP_RATE: u32 = 1_000;

/// A tap names a stream that does not exist.
pub const NO_SUCH_STREAM: Code = Code::new(7103);

/// Returns the indices of the components that are views.
pub fn view_components(topology: &Checked) -> impl Iterator<Item = usize> {
    (0..topology.components().len()).filter(|index| topology.component(*index).config.contains_key(VIEW_SETTING))
}

/// Returns the indices of the components that are `alert` bolts.
pub fn alert_components(topology: &Checked) -> impl Iterator<Item = usize> {
    (0..topology.components().len()).filter(|index| IS_ALERT.is_set(&topology.component(*index).config))
}

/// Returns `true` if a component's stream leads to a bolt that is not a view and that passes on no results.
pub fn reaches_sink(topology: &Checked, component: usize, stream: &str) -> bool {
    let readers = |component, stream: &StreamId| -> Vec<usize> {
        topology.consumers(component, stream).iter().map(|it| it.component).collect()
    };
    let mut queue = readers(component, &stream.into());
    let mut seen = BTreeSet::new();
    while let Some(index) = queue.pop() {
        let bolt = topology.component(index);
        if !seen.insert(index) || bolt.config.contains_key(VIEW_SETTING) {
            continue;
        }
        let results = bolt.streams.iter().filter(|it| !matches!(it.id.as_str(), "rejected" | "late"));
        let next: Vec<_> = results.flat_map(|it| readers(index, &it.id)).collect();
        if next.is_empty() {
            return true;
        }
        queue.extend(next);
    }
    false
}

/// Returns the name by which the user knows a component. In a pipeline, a stage such as `q.combine` belongs to `q`.
pub fn declared_name<'a>(topology: &Checked, component: &'a str) -> &'a str {
    let is_pipeline = PIPELINE.is_set(&topology.topology().config);
    component.split_once('.').filter(|_| is_pipeline).map_or(component, |(owner, _)| owner)
}

/// Returns the name of a task's alert list on the views stream.
pub fn alert_list_name(task: u32) -> String {
    format!("{ALERT_LIST_PREFIX}{task}")
}

/// Validates a tap, and returns the index of its component and of its stream within the component.
/// [`SAMPLES_STREAM`] has no index.
///
/// # Errors
/// Fails if the stream does not exist or the rate is too high.
pub fn tapped_stream(topology: &Checked, request: &v1::TapRequest) -> Result<(usize, Option<usize>), Failure> {
    if request.rate > MAX_TAP_RATE {
        let cause = format!("rate: {} exceeds the limit of {MAX_TAP_RATE} rows per second", request.rate);
        return Err(failure(tonic::Code::InvalidArgument, codes::BAD_REQUEST, cause, "use a lower rate".to_owned()));
    }
    let components: Vec<_> = topology.components().iter().map(|it| it.id.as_str()).collect();
    let component =
        find(&format!("topology {}", topology.topology().name), "component", &request.component, &components)?;
    if request.stream == SAMPLES_STREAM {
        return Ok((component, None));
    }
    let streams: Vec<_> = topology.component(component).streams.iter().map(|it| it.id.as_str()).collect();
    let stream = if request.stream.is_empty() { "default" } else { &request.stream };
    Ok((component, Some(find(&format!("component {}", request.component), "stream", stream, &streams)?)))
}

fn find(owner: &str, kind: &str, name: &str, known: &[&str]) -> Result<usize, Failure> {
    const SHOWN: usize = 10;
    known.iter().position(|it| *it == name).ok_or_else(|| {
        let next_step = match nearest(name, known.iter().copied()) {
            Some(near) => format!("did you mean {near}?"),
            None if known.is_empty() => "it emits nothing; tap the component that it reads".to_owned(),
            None if known.len() > SHOWN => format!("use a {kind} such as {}", known[..SHOWN].join(", ")),
            None => format!("use one of: {}", known.join(", ")),
        };
        let name: String = name.chars().take(128).collect();
        failure(tonic::Code::NotFound, NO_SUCH_STREAM, format!("{owner} has no {kind} {name:?}"), next_step)
    })
}

fn failure(grpc: tonic::Code, code: Code, cause: String, next_step: String) -> Failure {
    Failure { grpc, code, cause, next_step, retry: Retry::No, leader: None }
}
