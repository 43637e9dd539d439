//! The caller information that the middleware attaches to each request.

use squall_control::Line;
use squall_types::cluster::{RequestId, Role, UserName};

use crate::tokens::Caller;

/// Caller information, stored in each request's extensions.
#[derive(Clone, Debug)]
pub(crate) struct RequestContext {
    pub caller: Caller,
    /// The user recorded in events. `None` for anonymous callers.
    pub actor: Option<UserName>,
    /// The caller's address.
    pub origin: Line,
    /// Set if there is no leader and the response must come from local state.
    pub stale: bool,
    /// The id to use if the caller sent none. Set for calls that are routed to the leader.
    pub request: Option<RequestId>,
    /// Set if the caller has asked for responses that quote no rows, whatever its role.
    pub hides_rows: bool,
}

impl RequestContext {
    /// Returns `true` if the caller may see the data that flows through topologies, as with `squall tap`.
    pub(crate) fn sees_rows(&self) -> bool {
        !self.hides_rows && self.caller.require_role(Role::Operate).is_ok()
    }
}
