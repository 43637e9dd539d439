//! Bugs that the simulation injects to verify that it detects them. Production builds exclude them.

use super::Core;

/// A bug to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// Applies a desired state that is older than the last one applied.
    OlderStateObeyed,
    /// A restarted daemon starts a second process instead of adopting the running one.
    AdoptedTwice,
}

impl Core {
    /// Sets or clears the injected bug.
    pub fn plant(&mut self, bug: Option<InjectedBug>) {
        self.planted = bug;
    }

    pub(super) fn has(&self, bug: InjectedBug) -> bool {
        self.planted == Some(bug)
    }
}
