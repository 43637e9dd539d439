//! Views: the few rows that a chart shows, which a bolt writes and readers share.

mod definition;
mod downsample;
pub(crate) mod layout;

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use squall_proto::v1;
use squall_types::Value;

pub use definition::View;
use layout::Layout;

use super::cell::row_json;

/// The size limit of the rows in one update.
const MAX_UPDATE_BYTES: usize = 1 << 20;
/// The size limit of the rows in a checkpoint.
const MAX_SAVED_BYTES: usize = 1 << 20;

/// The content in a checkpoint: `values`, `received`, `updated_ms` and `is_partial`. This is a stored format.
pub(crate) type Saved = (Vec<Value>, u64, u64, bool);

/// A view's rows, written by its task and read by any number of viewers.
#[derive(Debug, Default)]
pub(crate) struct SharedView {
    content: Mutex<Content>,
    /// The latest update and its version, so that viewers share the work of rendering. Lanes never lock this.
    rendered: Mutex<(u64, v1::ViewUpdate)>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    /// The content's version, which increases with each change. Zero if the view has never run in this slot.
    pub version: u64,
    pub name: String,
    pub layout: Arc<Layout>,
    /// Rows in arrival order, as consecutive values.
    pub values: Vec<Value>,
    pub received: u64,
    pub updated_ms: u64,
    /// Whether rows have been dropped although no newer row replaced them.
    pub is_partial: bool,
}

impl SharedView {
    pub fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock()
    }

    /// Returns the current version and content, unless that version is `seen`.
    pub fn newer_than(&self, seen: u64) -> Option<(u64, v1::ViewUpdate)> {
        let mut rendered = self.rendered.lock();
        let changed = Some(self.content()).filter(|content| content.version != rendered.0).map(|it| it.clone());
        if let Some(content) = changed {
            *rendered = (content.version, content.render());
        }
        (rendered.0 != seen).then(|| rendered.clone())
    }
}

impl Content {
    fn render(&self) -> v1::ViewUpdate {
        let mut bytes = 0;
        let (visible, is_cut) = self.layout.visible(&self.values);
        let rows = visible.into_iter().map(row_json).take_while(|row| {
            bytes += row.len();
            bytes <= MAX_UPDATE_BYTES
        });
        let mut rows: Vec<_> = rows.collect();
        if self.layout.shows_best_last() {
            rows.reverse();
        }
        let (view, columns) = (self.name.clone(), self.layout.columns.clone());
        let partial = self.is_partial || is_cut || bytes > MAX_UPDATE_BYTES;
        v1::ViewUpdate { view, columns, rows, received: self.received, updated_ms: self.updated_ms, partial }
    }

    pub fn into_saved(mut self) -> Saved {
        self.is_partial |= self.layout.shrink(&mut self.values, MAX_SAVED_BYTES);
        (self.values, self.received, self.updated_ms, self.is_partial)
    }
}
