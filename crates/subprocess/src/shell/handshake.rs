//! Builds the first message to a child, which describes the topology and the child's place in it.

use serde_json::{Value as Json, json};
use squall::{ComponentId, Config, TaskId};
use squall_types::topology::{Checked, Grouping};

use super::component::Component;

/// A task's place in its topology.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    /// A test harness has none.
    pub topology: Option<&'a Checked>,
    pub component: &'a ComponentId,
    pub task: TaskId,
    pub config: &'a Config,
}

impl<'a> Place<'a> {
    /// Returns the topology and the index of the task's component.
    pub fn located(self) -> Option<(&'a Checked, usize)> {
        self.topology.and_then(|topology| Some((topology, topology.index_of(self.component)?)))
    }
}

/// Returns the handshake without its `pidDir`.
pub(super) fn message(component: &Component, place: Place<'_>) -> Json {
    let mut conf = json!({ "topology.name": "", "topology.tick.tuple.freq.secs": component.tick_seconds() });
    let mut context = json!({
        "taskid": place.task.get(),
        "componentid": place.component.as_str(),
        "task->component": { place.task.get().to_string(): place.component.as_str() },
        "streams": component.streams.iter().map(|stream| &stream.name).collect::<Vec<_>>(),
        "stream->outputfields": {},
        "stream->target->grouping": {},
        "source->stream->grouping": {},
        "source->stream->fields": {},
    });
    for stream in &component.streams {
        context["stream->outputfields"][&stream.name] = stream.columns.iter().map(|it| it.name.as_str()).collect();
    }
    if let Some((checked, own)) = place.located() {
        let topology = checked.topology();
        conf["topology.name"] = json!(*topology.name);
        conf["topology.message.timeout.secs"] = json!(topology.message_timeout.as_secs());
        conf["topology.max.spout.pending"] = json!(topology.max_spout_pending);
        describe_neighbours(checked, own, &mut context);
    }
    let settings = place.config.iter().filter(|(key, _)| !key.starts_with("squall."));
    for (key, value) in settings.chain(&component.config) {
        conf[key] = value.clone();
    }
    json!({ "conf": conf, "context": context })
}

fn describe_neighbours(topology: &Checked, own: usize, context: &mut Json) {
    for (index, component) in topology.components().iter().enumerate() {
        let id = component.id.as_str();
        for task in topology.tasks_of(index).iter() {
            context["task->component"][task.get().to_string()] = id.into();
        }
        for (number, input) in component.inputs.iter().enumerate() {
            let (source, from, stream) = (topology.source(index, number), input.from.as_str(), input.stream.as_str());
            if source.component == own {
                context["stream->target->grouping"][stream][id] = grouping(&input.grouping);
            }
            if index == own {
                let fields = &topology.component(source.component).streams[source.stream].fields;
                context["source->stream->grouping"][from][stream] = grouping(&input.grouping);
                context["source->stream->fields"][from][stream] = fields.iter().collect();
            }
        }
    }
}

fn grouping(grouping: &Grouping) -> Json {
    match grouping {
        Grouping::Fields(key) => json!({ "type": "FIELDS", "fields": key.iter().collect::<Vec<_>>() }),
        // Storm represents a global grouping as one by no fields.
        Grouping::Global => json!({ "type": "FIELDS", "fields": [] }),
        Grouping::Shuffle => json!({ "type": "SHUFFLE" }),
        Grouping::All => json!({ "type": "ALL" }),
        Grouping::None => json!({ "type": "NONE" }),
        Grouping::Direct => json!({ "type": "DIRECT" }),
        Grouping::LocalOrShuffle => json!({ "type": "LOCAL_OR_SHUFFLE" }),
        Grouping::PartialKey(_) | Grouping::Custom(_) => json!({ "type": "CUSTOM_SERIALIZED" }),
    }
}
