//! Bugs that the simulation injects to verify that it detects them. Production builds exclude them.

use super::Core;

/// A bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A state that is older than the one obeyed is obeyed.
    OlderStateObeyed,
    /// A daemon that was started anew starts a process beside the one that it finds.
    AdoptedTwice,
}

impl Core {
    /// Plants a bug.
    pub fn plant(&mut self, bug: Option<Planted>) {
        self.planted = bug;
    }

    pub(super) fn has(&self, bug: Planted) -> bool {
        self.planted == Some(bug)
    }
}
