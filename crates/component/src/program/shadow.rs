//! Replaces the code of the components that take no part in a rebuild's shadow.

use squall_types::topology::Checked;
use squall_types::{OwnedTuple, Tuple};

use super::{Code, CodeKind};
use crate::api::{AsyncBolt, AsyncCollector, Bolt, Collector, Declarer, Next, Result, Spout, SpoutCollector};
use crate::checkpoint::format::TaskEntry;
use crate::checkpoint::rebuild::Mode;
use crate::checkpoint::{Generation, Rewindable, SaveOutcome};

/// Returns the code that a component has in a shadow. A sink keeps its own, which its lane never starts.
pub(super) fn code(generation: &Generation, topology: &Checked, component: usize, own: &Code) -> Code {
    let mode = generation.rebuild_part(topology, component).map(|part| part.mode);

    match (&own.0, mode) {
        (CodeKind::Sink(_), _) | (_, Some(Mode::Compute | Mode::Replay)) | (CodeKind::Bolt(_), Some(Mode::Stored)) => {
            own.clone()
        }
        (CodeKind::Spout(..), _) => Code::spout(|| Idle).rewindable(),
        (CodeKind::Bolt(_), _) => Code::bolt(|| Idle),
        (CodeKind::Async(_), _) => Code::async_bolt(|| Idle),
    }
}

/// A component that emits nothing, and has no state.
struct Idle;

impl Spout for Idle {
    type Id = ();

    fn declare(&self, _: &mut Declarer) {}

    fn next(&mut self, _: &mut SpoutCollector<'_, ()>) -> Result<Next> {
        Ok(Next::Wait)
    }

    fn rewindable(&mut self) -> Option<&mut dyn Rewindable> {
        Some(self)
    }
}

impl Rewindable for Idle {
    fn restore(&mut self, _: &[TaskEntry]) -> Result<(), String> {
        Ok(())
    }

    fn hold(&mut self) -> bool {
        true
    }

    fn save(&mut self, _: &mut TaskEntry) -> SaveOutcome {
        SaveOutcome::Complete
    }

    fn commit(&mut self) {}
}

impl Bolt for Idle {
    fn execute(&mut self, _: &Tuple<'_>, _: &mut Collector<'_>) -> Result {
        Ok(())
    }
}

impl AsyncBolt for Idle {
    async fn execute(&self, _: &OwnedTuple, _: &mut AsyncCollector) -> Result {
        Ok(())
    }
}
