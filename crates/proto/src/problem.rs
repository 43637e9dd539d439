//! Converts problems, and the slots and servers that they name, to and from their wire form.

use squall_types::cluster::SlotId;
use squall_types::{ProblemKind, ServerAddress, TaskId};

use crate::v1;
use crate::v1::task_problem::Kind;

impl From<&SlotId> for v1::Slot {
    fn from(slot: &SlotId) -> Self {
        Self { worker: slot.worker.to_string(), number: slot.number.into() }
    }
}

impl v1::Slot {
    /// Returns the slot's ID, or `None` if the message is invalid.
    pub fn id(&self) -> Option<SlotId> {
        Some(SlotId { worker: self.worker.parse().ok()?, number: self.number.try_into().ok()? })
    }
}

impl From<&ServerAddress> for v1::ServerAddress {
    fn from(address: &ServerAddress) -> Self {
        Self { host: address.host().to_owned(), port: address.port().into() }
    }
}

impl v1::ServerAddress {
    /// Returns the address, or `None` if the message is invalid.
    pub fn checked(&self) -> Option<ServerAddress> {
        ServerAddress::new(&self.host, self.port.try_into().ok()?)
    }
}

impl v1::TaskProblem {
    /// Describes a task's problem.
    pub fn new(task: TaskId, fatal: bool, kind: &ProblemKind, cause: String) -> Self {
        let (kind, address) = match kind {
            ProblemKind::Unreachable(address) => (Kind::Unreachable, Some(address.into())),
            ProblemKind::Silent => (Kind::Silent, None),
            ProblemKind::Refused => (Kind::Refused, None),
            ProblemKind::HostRefused => (Kind::HostRefused, None),
            ProblemKind::Local => (Kind::Local, None),
            _ => (Kind::Unspecified, None),
        };
        Self { task: task.get().into(), fatal, cause, kind: kind.into(), address, public_cause: String::new() }
    }

    /// Returns the kind of the problem. An unreachable server without a valid address counts as silent.
    pub fn problem_kind(&self) -> ProblemKind {
        match self.kind() {
            Kind::Unspecified => ProblemKind::Unknown,
            Kind::Unreachable => {
                let address = self.address.as_ref().and_then(v1::ServerAddress::checked);
                address.map_or(ProblemKind::Silent, ProblemKind::Unreachable)
            }
            Kind::Silent => ProblemKind::Silent,
            Kind::Refused => ProblemKind::Refused,
            Kind::HostRefused => ProblemKind::HostRefused,
            Kind::Local => ProblemKind::Local,
        }
    }
}
