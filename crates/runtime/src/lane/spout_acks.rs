//! A spout's lane in a topology that takes checkpoints and keeps its acks.

use squall_component::checkpoint::LaneReport;
use squall_engine::checkpoint::Urgency;

use super::driver::Lane;
use super::spout::SpoutHead;

/// The time for which a last barrier waits for unfinished trees. A stopping process has 3 s for its last checkpoint.
const LAST_TREES_NS: u64 = 2_000_000_000;

/// The state of a lane whose acks wait for checkpoints.
#[derive(Default)]
pub(super) struct AckGate {
    has_begun: bool,
    /// The latest request to the coordinator: the barrier after which it was made, and its urgency.
    requested: (u64, Urgency),
    /// Whether the lane has asked to repeat the last checkpoint.
    has_repeated_last: bool,
}

impl Lane<SpoutHead> {
    /// Gives the tasks their instances from the previous generation. Does nothing after the first call.
    pub(super) fn begin_generation(&mut self) {
        if !std::mem::replace(&mut self.head.gate.has_begun, true) {
            for cell in &mut self.head.cells {
                cell.begin_generation();
            }
        }
    }

    /// Brings the next checkpoint forward while acks wait for it.
    pub(super) fn request_checkpoint_for_acks(&mut self) {
        let Some(participant) = &self.control.participant else { return };
        let urgency = self.head.cells.iter().map(|cell| cell.urgency()).max().unwrap_or_default();
        let request = (self.head.barrier, urgency);
        if urgency == Urgency::None || request <= self.head.gate.requested || participant.progress().last {
            return;
        }

        self.head.gate.requested = request;
        participant.mark_changed();
        participant.report(if urgency == Urgency::Now { LaneReport::Request } else { LaneReport::Output });
    }

    /// Drains the spouts before a last barrier. Returns `true` while that barrier must wait.
    ///
    /// A tree that finishes after the generation's last barrier must be failed, and its row then counts twice.
    pub(super) fn await_last_trees(&mut self) -> bool {
        let Some(checkpoints) = self.checkpoints.as_ref().filter(|it| it.keeps_acks()) else { return false };
        let head = &mut self.head;
        head.drain();

        let now_ns = self.chain.now_ns();
        let is_drained = head.cells.iter().all(|cell| cell.is_drained());
        if !is_drained && now_ns < *head.quiesce_by_ns.get_or_insert(now_ns + LAST_TREES_NS) {
            return true;
        }

        // Trees behind a slow bolt finish while this barrier follows them, so one more checkpoint covers them.
        if !is_drained && !std::mem::replace(&mut head.gate.has_repeated_last, true) {
            checkpoints.participant.report(LaneReport::Request);
        }
        false
    }

    /// Fails the roots that no checkpoint has committed, and removes the tasks whose instances outlive the lane.
    pub(super) fn end_generation(&mut self) {
        let now_ns = self.chain.wake();
        for cell in self.head.cells.extract_if(.., |cell| cell.end_generation(now_ns)) {
            cell.keep();
        }
    }
}
