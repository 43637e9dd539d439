//! The results that a slot process and its controller report.

use std::sync::Arc;

use squall_runtime::Monitor;
use squall_runtime::transport::Acceptor;

/// How a slot's process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The process stopped on request, and all its components have ended.
    Whole,
    /// The process stopped on request, but some components are still running on threads that cannot be interrupted.
    Hung,
}

/// A change that the controller reports to its caller.
pub enum ControllerChange {
    /// The topology has started.
    Runs {
        /// The acceptor for peer connections.
        acceptor: Option<Arc<dyn Acceptor>>,
        /// The topology's metrics.
        monitor: Monitor,
    },
    /// The topology has ended.
    Ended(Ended),
}
