//! Connects an alert bolt's task to the list that readers see.

use super::BoltContext;
use crate::live::AlertList;
use crate::metrics::UserMetricsExt as _;

impl AlertList {
    /// Replaces the task's list with an empty one. Readers wait until it is [complete](Self::complete).
    pub fn new(context: &BoltContext<'_>, columns: Vec<String>) -> Self {
        context.metrics.live().alerts.replace(u32::from(context.task().get()), columns)
    }
}
