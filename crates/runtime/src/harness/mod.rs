//! Drivers that run one component a call at a time, used by the test kit's harnesses.
//!
//! A bolt runs in a real chain with a real ledger, and a spout with a real collector. There are no lanes.

mod bolt;
mod spout;

use std::sync::Arc;

use squall_engine::edges::EdgeIds;
use squall_types::{Schema, TaskId};

use crate::api::TaskInfo;
use crate::output::{OutStream, Outputs};
use crate::tap::Tap;

pub use bolt::BoltDriver;
pub use spout::{Called, SpoutDriver};

/// Moves the clock of the paused runtime that the caller has entered.
pub fn advance(by: std::time::Duration) {
    crate::slot::advance(by);
}

/// Returns outputs without receivers, whose rows only the tap sees.
fn outputs(info: &TaskInfo, tasks: Arc<[TaskId]>, seed: u64, tap: Arc<dyn Tap>) -> Outputs {
    let stream = |stream: &squall_types::topology::StreamDecl| {
        let schema = Schema::new(info.component.clone(), stream.id.clone(), stream.fields.clone());
        OutStream::new(Arc::new(schema), stream.direct, Vec::new(), Vec::new())
    };
    let mut outputs = Outputs::new(info.streams.iter().map(stream).collect(), EdgeIds::new(seed), true, tasks);
    outputs.tap = Some(tap);
    outputs.lead_nowhere = true;
    outputs
}
