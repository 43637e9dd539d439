//! Declares live views.

use super::view_bolt::ViewBolt;
use super::{BoltDeclarer, Subscription, TopologyBuilder};
use crate::live::{VIEW_SETTING, View};

impl TopologyBuilder {
    /// Adds a [`View`] of a stream to the dashboard. The stream's component must already be declared.
    ///
    /// A view is a bolt with one task that receives every row of `input`, so aggregate a fast stream first. The
    /// topology fails to start if the view names a field that the stream does not have.
    pub fn view(&mut self, name: &str, view: View, input: impl Into<Subscription>) -> BoltDeclarer<'_> {
        let input: Subscription = input.into();
        let source = self.topology().components.iter().find(|component| component.id == input.from);
        let stream = source.and_then(|source| source.streams.iter().find(|stream| stream.id == input.stream));
        let (fields, definition) = (stream.map(|stream| stream.fields.clone()), serde_json::json!(view));
        self.bolt(name, move || ViewBolt::new(&view, fields.as_ref())).config(VIEW_SETTING, definition).global(input)
    }
}
