//! The bolt that fills a view.

use std::sync::Arc;

use squall_engine::state::StateHandle;
use squall_proto::live::VIEW_SETTING;
use squall_types::topology::Fields;
use squall_types::{KeyGroup, Tuple, Value};

use crate::api::{Bolt, BoltContext, Collector, Result};
use crate::live::view::layout::{self, Layout};
use crate::live::view::{Content, Saved, View};
use crate::live::{Live, shortened};
use crate::metrics::UserMetricsExt as _;

/// Longer values are truncated.
const MAX_VALUE_BYTES: usize = 256;
/// The bolt publishes its rows when it has this many, or when it is flushed.
const PUBLISH_ROWS: usize = 1_024;

/// The bolt behind a [`View`].
pub(super) struct ViewBolt {
    /// The layout, or the reason that the view does not fit its input.
    layout: std::result::Result<Arc<Layout>, String>,
    /// The component's live data. Only the first task, which receives every row, has it.
    live: Option<Arc<Live>>,
    pending: Vec<Value>,
    /// The rows that changes have removed since the last flush.
    removed: Vec<Value>,
    /// The table that checkpoints save. Its key is the layout's signature.
    table: Option<StateHandle<String, Saved>>,
    /// The content has changed since it was last copied to `table`.
    is_unsaved: bool,
}

impl ViewBolt {
    /// Creates the bolt for an input with these `fields`. `None` means that the input is not declared.
    pub fn new(view: &View, fields: Option<&Fields>) -> Self {
        let fields = fields.ok_or_else(|| "its input must be declared before it".to_owned());
        let layout = fields.and_then(|fields| Layout::new(view, fields)).map(Arc::new);
        Self { layout, live: None, pending: Vec::new(), removed: Vec::new(), table: None, is_unsaved: false }
    }
}

/// Opens the table that checkpoints save, and arranges for a restore to fill the view.
///
/// The table is not declared, because a declared table requires keyed inputs, and a change to it would block an
/// upgrade.
fn open_table(context: &mut BoltContext<'_>, live: Arc<Live>) -> Result<Option<StateHandle<String, Saved>>> {
    let has_checkpoints = context.has_checkpoints();
    let Some(state) = context.state.as_mut().filter(|_| has_checkpoints) else { return Ok(None) };
    let table = state.memory.register::<String, Saved>(VIEW_SETTING).map_err(|error| error.to_string())?;
    context.on_restore(move |memory, _| {
        let (saved, content) = (memory.group(&table, KeyGroup::NONE), &mut *live.view.content());
        saved.retain(|signature, _| *signature == content.layout.signature);
        if let Some(saved) = saved.get(&content.layout.signature) {
            (content.values, content.received, content.updated_ms, content.is_partial) = saved.clone();
            content.version += 1;
        }
        Ok(())
    });
    Ok(Some(table))
}

impl Bolt for ViewBolt {
    fn prepare(&mut self, context: &mut BoltContext<'_>) -> Result {
        let name = context.component().to_string();
        let layout = self.layout.clone().map_err(|cause| format!("invalid view {name}: {cause}"))?;
        if context.task_index() == 0 {
            let live = self.live.insert(context.metrics.live().clone());
            self.table = open_table(context, live.clone())?;
            let mut content = live.view.content();
            *content = Content { version: content.version + 1, name, layout, ..Content::default() };
        }
        Ok(())
    }

    fn execute(&mut self, tuple: &Tuple<'_>, out: &mut Collector<'_>) -> Result {
        let Ok(layout) = &self.layout else { return Ok(()) };
        let copy = |field: &usize| tuple.value(*field).map_or_default(|it| shortened(it, MAX_VALUE_BYTES));
        let weight = layout.weight.and_then(|field| tuple.value(field)?.as_i64()).unwrap_or(1);
        let rows = if weight < 0 { &mut self.removed } else { &mut self.pending };
        for _ in 0..weight.unsigned_abs().min(View::MAX_ROWS.into()) {
            rows.extend(layout.fields.iter().map(copy));
        }
        if rows.len() >= PUBLISH_ROWS * layout.fields.len() { self.flush(out) } else { Ok(()) }
    }

    fn flush(&mut self, out: &mut Collector<'_>) -> Result {
        let is_unchanged = self.pending.is_empty() && self.removed.is_empty();
        if let (Some(live), Ok(layout), false) = (&self.live, &self.layout, is_unchanged) {
            let mut content = live.view.content();
            content.version += 1;
            content.received += (self.pending.len() / layout.fields.len()) as u64;
            content.updated_ms = u64::try_from(out.now().millis()).unwrap_or(0);
            content.values.append(&mut self.pending);
            if !self.removed.is_empty() {
                layout::remove_rows(&mut content.values, &self.removed, layout.fields.len());
            }
            let is_partial = layout.compact(&mut content.values);
            content.is_partial |= is_partial;
            self.is_unsaved = true;
        }
        if let (Some(live), Some(table), true) = (&self.live, &self.table, self.is_unsaved && out.is_at_barrier()) {
            let content = live.view.content().clone();
            let signature = content.layout.signature.clone();
            out.split().0.group(table, KeyGroup::NONE).insert(signature, content.into_saved());
            self.is_unsaved = false;
        }
        self.pending.clear();
        self.removed.clear();
        Ok(())
    }
}
