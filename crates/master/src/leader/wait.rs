//! Lets an idle leader task sleep until the replicated state has work for it.

use squall_control::State;

use crate::core::Core;

/// Waits until the state satisfies a condition, checking only when the state changes.
pub(super) async fn until(core: &Core, is_there: impl Fn(&State) -> bool) {
    let mut applied = core.shared.applied();
    while !is_there(&core.read()) {
        if applied.changed().await.is_err() {
            // The log has stopped, and the leadership ends with it.
            std::future::pending::<()>().await;
        }
    }
}
