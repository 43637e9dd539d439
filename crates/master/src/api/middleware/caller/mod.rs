//! Authenticates a caller and checks its permission for the call.

use std::net::{IpAddr, SocketAddr};

use squall_control::{Line, State};
use squall_types::cluster::{Role, UnixMillis, UserName, WorkerName};

use super::table::{Access, Call};
use crate::api::fault::Fault;
use crate::certs::PeerIdentity;
use crate::tokens::{Caller, Denied};

/// A call and the credentials presented with it.
pub(crate) struct AccessRequest<'a> {
    pub call: &'a Call,
    /// The value of the `authorization` header.
    pub authorization: Option<&'a str>,
    /// The identity in the connection's client certificate.
    pub identity: &'a PeerIdentity,
    /// The user for whom a master claims to forward the call.
    pub on_behalf_of: Option<&'a str>,
    /// The worker whose stream a master claims to forward.
    pub of_worker: Option<&'a str>,
    /// Whether the connection belongs to a local user who needs credentials.
    pub is_other_user: bool,
    pub security: Security,
}

impl AccessRequest<'_> {
    /// Returns `true` if the caller may act as a daemon without credentials. Without TLS there are no certificates, so
    /// daemons are trusted as far as their user is, or with `insecure`, their network.
    pub(super) fn may_be_daemon(&self) -> bool {
        !self.security.tls && !self.is_other_user
    }

    /// Returns the worker that downloads a package without credentials.
    fn downloading_worker(&self) -> Option<WorkerName> {
        let name = self.of_worker.filter(|_| self.call.access == Access::Package && self.may_be_daemon())?;
        name.parse().ok()
    }

    /// Returns the refusal for a caller without credentials, or `None` if it needs none.
    fn refusal_of_anonymous(&self) -> Option<Denied> {
        let is_required = match self.call.access {
            Access::Open => return None,
            Access::Master | Access::Worker => self.security.tls,
            Access::Package if self.downloading_worker().is_some() => false,
            Access::Package | Access::Results | Access::Role(_) => self.security.tokens,
        };
        if is_required { Some(Denied::NoCredentials) } else { self.is_other_user.then_some(Denied::OtherUser) }
    }
}

/// The credentials that this master requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Security {
    /// Whether connections use TLS, in which case daemons have certificates.
    pub tls: bool,
    /// Whether users must present a token or a certificate.
    pub tokens: bool,
}

/// The authenticated caller and the user it acts for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Principal {
    pub caller: Caller,
    /// The user that events name for this call.
    pub actor: Option<UserName>,
}

/// A denied call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub denied: Denied,
    /// The caller, if it is known.
    pub actor: Option<UserName>,
}

/// Admits or rejects a call. Before the cluster has formed there is no state, and no token is valid.
pub(crate) fn admit(
    access_request: &AccessRequest<'_>,
    state: Option<&State>,
    now: UnixMillis,
) -> Result<Principal, Rejection> {
    let lookup = |hash: &_| state.and_then(|state| state.token(hash, now)).map(|(_, token)| token.clone());
    // An open method also admits a caller whose certificate has no valid identity.
    let shown = if access_request.call.access == Access::Open { &Ok(None) } else { access_request.identity };
    let caller = Caller::identify(access_request.authorization, shown, lookup, now, false)
        .map_err(|denied| Rejection { denied, actor: None })?;
    if caller == Caller::Anyone
        && let Some(denied) = access_request.refusal_of_anonymous()
    {
        return Err(Rejection { denied, actor: None });
    }

    // A forwarded stream belongs to the worker that opened it, whichever master forwards it.
    let carried = access_request
        .of_worker
        .filter(|_| access_request.call.access == Access::Worker && matches!(caller, Caller::Master(_)));
    let caller = carried.and_then(|name| name.parse().ok()).map_or(caller, Caller::Worker);
    let allowed = match access_request.call.access {
        Access::Open => Ok(()),
        Access::Master => caller.may_be_master(),
        // Another user's worker has a token. It gets secrets and state, as any program that this role deploys does.
        Access::Worker if matches!(caller, Caller::User { .. }) && !access_request.security.tls => {
            caller.require_role(Role::Operate)
        }
        // The service checks the worker's name, which arrives in its first message.
        Access::Worker if matches!(caller, Caller::User { .. } | Caller::ResultReader { .. }) => {
            Err(Denied::NotA { who: caller.to_string(), needs: "worker".to_owned() })
        }
        Access::Worker => Ok(()),
        Access::Package if matches!(caller, Caller::Worker(_)) => Ok(()),
        Access::Package => caller.require_role(Role::Read),
        Access::Results => caller.results().map(drop),
        Access::Role(role) => caller.require_role(role),
    };
    allowed.map_err(|denied| Rejection { denied, actor: caller.actor() })?;
    // A master forwards only authorised calls, so it is trusted to name the user.
    let forwarded = access_request.on_behalf_of.filter(|_| matches!(caller, Caller::Master(_)));
    let actor = forwarded.and_then(|name| name.parse().ok()).or_else(|| caller.actor());
    Ok(Principal { caller, actor })
}

/// Returns the caller whose permissions a service applies, given the `role` header of an admitted call.
///
/// A forwarded call arrives with a master's certificate, but has only its user's role. A master of an earlier release
/// sends no role, so the user gets the lowest one that allows the call.
pub(super) fn effective(access_request: &AccessRequest<'_>, principal: &Principal, role: Option<&str>) -> Caller {
    match (&principal.caller, &principal.actor, access_request.call.access) {
        (Caller::Master(_), Some(name), Access::Role(needed)) => {
            Caller::User { name: name.clone(), role: role.and_then(|it| it.parse().ok()).unwrap_or(needed) }
        }
        // Where users need tokens, a worker gets the packages of its own slots, and no others.
        (caller, _, Access::Package) if access_request.security.tokens || *caller != Caller::Anyone => {
            access_request.downloading_worker().map_or_else(|| caller.clone(), Caller::Worker)
        }
        (caller, ..) => caller.clone(),
    }
}

impl From<Denied> for Fault {
    fn from(denied: Denied) -> Self {
        let grpc =
            if denied.is_unknown_caller() { tonic::Code::Unauthenticated } else { tonic::Code::PermissionDenied };
        Self::new(grpc, denied.code(), crate::error::chain(&denied), denied.next_step())
    }
}

/// Returns the IP address of a call's origin.
pub(super) fn address(origin: &Line) -> Option<IpAddr> {
    origin.as_str().parse::<SocketAddr>().ok().map(|address| address.ip())
}

/// Formats a call's origin for events.
pub(crate) fn origin(text: Option<String>) -> Line {
    text.map_or_else(|| Line::lossy("unknown"), |text| Line::lossy(&text))
}

#[cfg(test)]
mod tests;
