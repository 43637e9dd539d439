//! Checks a child's emits against the streams of its component.

use squall::{ContextError, StreamHandle, TaskId, Value};

use super::component::{Component, StreamSpec};
use super::handshake::Place;
use super::protocol::Emit;

/// The output streams of one task.
pub(super) struct Streams(Vec<Stream>);

pub(super) struct Stream {
    spec: StreamSpec,
    pub handle: StreamHandle,
    /// The tasks of all subscribers, or `None` in a test harness.
    pub subscribers: Option<Vec<TaskId>>,
    /// The tasks of each bolt that may be chained to this task, starting with the one in the same executor.
    chained: Vec<Vec<TaskId>>,
}

/// A valid emit.
pub(super) struct Row<'a> {
    pub stream: &'a Stream,
    pub to: Option<TaskId>,
    pub values: Vec<Value>,
}

impl Streams {
    pub fn new(
        component: &Component,
        place: Place<'_>,
        handle: impl Fn(&str) -> Result<StreamHandle, ContextError>,
    ) -> Result<Self, ContextError> {
        let open = |spec: &StreamSpec| {
            let mut stream =
                Stream { spec: spec.clone(), handle: handle(&spec.name)?, subscribers: None, chained: Vec::new() };
            if let Some((topology, own)) = place.located() {
                let consumers = topology.consumers(own, &squall::StreamId::new(spec.name.as_str()));
                let consumers = || consumers.iter().map(|input| input.component);
                stream.subscribers = Some(consumers().flat_map(|it| topology.tasks_of(it).iter()).collect());
                let executor = topology.executor_of(place.task).unwrap_or(0);
                let tasks =
                    |it| topology.tasks_of_executor(it, executor).iter().take(1).chain(topology.tasks_of(it).iter());
                let chained = consumers().filter(|it| topology.local_parent(*it).is_some());
                stream.chained = chained.map(|it| tasks(it).collect()).collect();
            }
            Ok(stream)
        };
        component.streams.iter().map(open).collect::<Result<_, _>>().map(Self)
    }

    /// Converts the values of an emit, or returns the reason why it is invalid.
    pub fn row(&self, emit: &Emit) -> Result<Row<'_>, String> {
        let name = &emit.stream;
        let stream = self.0.iter().find(|stream| stream.spec.name == *name);
        let stream =
            stream.ok_or_else(|| format!("the process emitted on the stream {name:?}, which is not declared"))?;
        let (columns, count) = (&stream.spec.columns, emit.values.len());
        if count != columns.len() {
            let fields: Vec<_> = columns.iter().map(|column| column.name.as_str()).collect();
            return Err(format!("the process emitted {count} values, but the fields are [{}]", fields.join(", ")));
        }
        let to = match (emit.task, stream.spec.is_direct) {
            (None, false) => None,
            (None, true) => return Err(format!("the process named no task for the direct stream {name:?}")),
            (Some(_), false) => return Err(format!("the process named a task, but {name:?} is not a direct stream")),
            (Some(number), true) => {
                let task = u16::try_from(number).ok().map(TaskId::new);
                let task = task.filter(|task| stream.subscribers.as_ref().is_none_or(|all| all.contains(task)));
                Some(task.ok_or_else(|| format!("task {number} does not subscribe to the stream {name:?}"))?)
            }
        };
        let values = columns.iter().zip(&emit.values).map(|(column, json)| {
            squall_formats::parse_json(json.get(), column.data_type)
                .map_err(|cause| format!("{}: {cause}", column.name))
        });
        Ok(Row { stream, to, values: values.collect::<Result<_, _>>()? })
    }
}

impl Stream {
    /// Adds the tasks of chained bolts to the receivers that the runtime has chosen.
    pub fn with_chained(&self, mut receivers: Vec<TaskId>) -> Vec<TaskId> {
        for tasks in &self.chained {
            if !tasks.iter().any(|task| receivers.contains(task)) {
                receivers.extend(tasks.first());
            }
        }
        receivers
    }
}

/// Returns an emit's values as a JSON array.
pub(super) fn record(emit: &Emit) -> String {
    format!("[{}]", emit.values.iter().map(|value| value.get()).collect::<Vec<_>>().join(","))
}
