//! Passes the dashboard's calls through the middleware, so that they get the same checks and routing as gRPC calls.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use squall_dashboard::{Credentials, Gateway, Principal};
use squall_types::cluster::Role;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;

use super::{Middleware, table};
use crate::api::fault::Fault;
use crate::certs::{Identity, Peer};
use crate::core::Leader;
use crate::tokens::{Caller, Denied};

/// The dashboard's access to the master that serves it.
pub(crate) struct DashboardGateway(pub Arc<Middleware>);

impl Gateway for DashboardGateway {
    fn requires_token(&self) -> bool {
        self.0.security.tokens
    }

    fn authenticate(&self, credentials: &Credentials) -> Result<Principal, Status> {
        let (core, _) = self.0.formed.get().ok_or_else(|| self.0.no_cluster())?;
        // Refuse a browser that has not signed in yet without recording an audit event.
        if self.requires_token() && credentials.is_anonymous() {
            return Err(Fault::from(Denied::NoCredentials).into());
        }
        if credentials.is_other_user() && credentials.is_anonymous() {
            return Err(Fault::from(Denied::OtherUser).into());
        }
        // The dashboard shows the same data as the `Status` call, so it needs the same permission.
        let call = table::call("/squall.v1.Cluster/Status").expect("the table lists every method");
        let context = self.0.admit(call, &credentials.attach(Request::default()), Some(core))?;
        let role = if let Caller::User { role, .. } = context.caller { role } else { Role::Admin };
        Ok(Principal { user: context.actor.map(|name| name.to_string()), role })
    }

    fn own_credentials(&self) -> Option<Credentials> {
        let (core, _) = self.0.formed.get()?;
        // With tokens but without certificates, a follower has no credential to present to the leader.
        let is_trusted = self.0.security.tls || !self.requires_token() || *core.leader.borrow() == Leader::Here;
        let peer = Peer {
            address: None,
            expires_at: None,
            node_key: None,
            is_other_user: false,
            identity: Ok(Some(Identity::Master(core.local.name.clone()))),
        };
        is_trusted.then(|| Credentials::of_peer(peer))
    }

    fn call(&self, request: Request<Body>) -> BoxFuture<'static, Response<Body>> {
        let middleware = self.0.clone();
        async move { Box::pin(middleware.pass(request, Routes::default())).await }.boxed()
    }
}
