//! Request middleware: authentication, authorisation, concurrency limits and forwarding to the leader.

pub(crate) mod caller;
mod count;
mod credential;
mod error_details;
mod forward;
mod gateway;
mod layer;
mod limiter;
mod request;
pub(crate) mod table;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{Request, Response};
use squall_control::Line;
use squall_types::cluster::UnixMillis;
use squall_types::codes;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;

use crate::api::denials::{Denial, Denials};
use crate::api::fault::{Answer, Fault};
use crate::api::request_context::RequestContext;
use crate::api::slot_token::Grant;
use crate::certs::{Identity, Peer};
use crate::core::Core;
use crate::http::Readiness;
use crate::metrics::Metrics;
use crate::tokens::Denied;
pub(crate) use caller::Security;
use caller::{AccessRequest, Principal, Rejection, admit, origin};
use credential::Credential;
pub(crate) use gateway::DashboardGateway;
pub(crate) use layer::MiddlewareLayer;
use limiter::{LimitExceeded, Limiter};
pub(crate) use request::FORWARDED;
use request::{OF_WORKER, ON_BEHALF_OF, ROLE, WORKER_TOKEN, dispatch, read_body};
use table::{Access, Call, Place, Sends};

/// The deadline of a call that sets none.
const DEADLINE: Duration = Duration::from_secs(10);
/// The same for a call that compiles a pipeline. The first one also copies the leader's binary to the other masters.
const PIPELINE_DEADLINE: Duration = Duration::from_secs(90);

/// Checks and routes every request to a master.
pub(crate) struct Middleware {
    /// The master's core and its services. Set once the master has a cluster.
    formed: OnceLock<(Arc<Core>, Routes)>,
    /// The master's readiness, which explains why it has no cluster yet.
    readiness: watch::Receiver<Readiness>,
    security: Security,
    limiter: Arc<Limiter>,
    /// The readers of results have a limit of their own, so that they cannot keep workers and operators out.
    readers: Arc<Limiter>,
    metrics: Metrics,
    longest_message: usize,
    denials: Arc<Denials>,
}

/// The limits on clients' requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// The number of requests in flight. One client may have half of them.
    pub in_flight: usize,
    /// The size of a message, in bytes.
    pub message: usize,
}

impl Middleware {
    pub(crate) fn new(
        readiness: watch::Receiver<Readiness>,
        security: Security,
        limits: Limits,
        metrics: Metrics,
    ) -> Self {
        let limiter = Limiter::new(limits.in_flight);
        let denials = Arc::default();
        Self {
            formed: OnceLock::new(),
            readiness,
            security,
            limiter,
            readers: Limiter::new(2 * crate::http::MAX_CLIENTS),
            metrics,
            longest_message: limits.message,
            denials,
        }
    }

    /// Returns the denied calls that are not recorded yet.
    pub(crate) fn denials(&self) -> Arc<Denials> {
        self.denials.clone()
    }

    /// Starts serving `routes`, once the master has a cluster.
    pub(crate) fn open(&self, core: Arc<Core>, routes: Routes) {
        // A master has only one cluster, so a second call changes nothing.
        let _ = self.formed.set((core, routes));
    }

    /// Routes a call and records its metrics.
    pub(crate) async fn pass(&self, request: Request<Body>, forming: Routes) -> Response<Body> {
        let path = request.uri().path().to_owned();
        let call = table::call(&path);
        let counted = count::CallTimer::new(&self.metrics, call);
        let answer = match call {
            Some(call) => self.serve(call, request, forming).await,
            None => dispatch(&mut forming.clone(), request).await,
        };
        let response = answer.unwrap_or_else(|fault| Status::from(fault).into_http());
        let response = error_details::add(&path, response);
        counted.answered(&response);
        response
    }

    async fn serve(&self, call: &Call, mut request: Request<Body>, mut forming: Routes) -> Answer<Response<Body>> {
        let formed = self.formed.get();
        if call.place == Place::Always {
            self.admit(call, &request, formed.map(|(core, _)| &**core))?;
            return dispatch(&mut forming, request).await;
        }
        let (core, routes) = formed.ok_or_else(|| self.no_cluster())?;
        if let Some(token) = request.headers_mut().remove(WORKER_TOKEN)
            && call.access == Access::Worker
            && !self.security.tls
            && is_other_user(&request)
        {
            request.headers_mut().insert(http::header::AUTHORIZATION, token);
        }
        let context = self.admit(call, &request, Some(core))?;
        // Masters are few and their calls have priority, so they are not limited.
        let limiter = if call.access == Access::Results { &self.readers } else { &self.limiter };
        let of_client = (call.access != Access::Master).then(|| limiter.take(caller::address(&context.origin)));
        let _share = of_client.transpose().map_err(too_many)?;
        request.extensions_mut().insert(context);
        let Some(credential) = Credential::of(&request, core) else {
            return self.route(call, request, core, routes).await;
        };
        credential.check(core)?;
        let routed = self.route(call, request, core, routes);
        let response = match call.sends {
            // An admin who revokes their own token must still get the response.
            Sends::One if call.path == table::REVOKE_TOKEN => return routed.await,
            Sends::One => routed.await?,
            Sends::Many => tokio::select! {
                biased;
                fault = credential.clone().ended(core.clone()) => return Err(fault),
                response = routed => response?,
            },
        };
        Ok(credential.guard(core.clone(), response))
    }

    /// Serves an admitted call here, or forwards it to the leader.
    async fn route(
        &self,
        call: &Call,
        request: Request<Body>,
        core: &Arc<Core>,
        routes: &Routes,
    ) -> Answer<Response<Body>> {
        let mut routes = routes.clone();
        let until = Instant::now() + deadline(&request);
        match (call.place, call.sends) {
            (Place::Always | Place::Here, Sends::Many) => dispatch(&mut routes, request).await,
            (Place::Always | Place::Here, Sends::One) => {
                let (head, body) = request.into_parts();
                let body = read_body(body, self.longest_message, until).await?;
                dispatch(&mut routes, Request::from_parts(head, Body::new(axum::body::Body::from(body)))).await
            }
            (Place::Leader | Place::LeaderOrStale, _) => {
                let mut longest_message = self.longest_message;
                if call.path == table::ACCESS_FILE {
                    longest_message = longest_message.max(crate::stores::checkpoint_files::MAX_MESSAGE);
                }
                forward::Forwarding { core, call, until, routes, longest_message }.run(request).await
            }
        }
    }

    fn admit(&self, call: &Call, request: &Request<Body>, core: Option<&Core>) -> Answer<RequestContext> {
        let header = |name: &str| request.headers().get(name).and_then(|value| value.to_str().ok());
        let peer = request.extensions().get::<Peer>();
        let identity = peer.map_or(&Ok(None), |peer| &peer.identity);
        let access_request = AccessRequest {
            call,
            authorization: header(http::header::AUTHORIZATION.as_str()),
            identity,
            on_behalf_of: header(ON_BEHALF_OF),
            of_worker: header(OF_WORKER),
            is_other_user: is_other_user(request),
            security: self.security,
        };
        // Only a master is trusted to report a call's original address.
        let is_trusted = access_request.may_be_daemon() || matches!(identity, Ok(Some(Identity::Master(_))));
        let first = header(FORWARDED).filter(|_| is_trusted).map(str::to_owned);
        let address = peer.and_then(|peer| peer.address).map(|address| address.to_string());
        let origin = origin(first.or(address));
        let admitted = match core {
            Some(core) if peer.and_then(|peer| peer.node_key).is_some_and(|key| core.read().is_revoked(key)) => {
                Err(Rejection { denied: Denied::NodeRemoved, actor: None })
            }
            Some(core)
                if call.access == Access::Results
                    && let Some(grant) = access_request.authorization.and_then(|header| Grant::open(core, header)) =>
            {
                let principal = grant.caller(&core.read()).map(|caller| Principal { actor: caller.actor(), caller });
                principal.ok_or(Rejection { denied: Denied::Unknown, actor: None })
            }
            Some(core) => admit(&access_request, Some(&core.read()), core.env.clock.now()),
            None => admit(&access_request, None, UnixMillis::ZERO),
        };
        let principal = admitted.map_err(|rejection| self.deny(call, rejection, &origin, core))?;
        let (caller, actor) = (caller::effective(&access_request, &principal, header(ROLE)), principal.actor);
        let hides_rows = request.headers().contains_key(squall_proto::privacy::HIDE_ROWS);
        Ok(RequestContext { caller, actor, origin, stale: false, request: None, hides_rows })
    }

    /// Buffers a denial for the audit log if there is a cluster, and returns the error for the caller.
    fn deny(&self, call: &Call, rejection: Rejection, origin: &Line, core: Option<&Core>) -> Fault {
        let Rejection { denied, actor } = rejection;
        if let Some(core) = core {
            let path = call.path.trim_start_matches("/squall.").trim_start_matches("v1.");
            let call = Line::lossy(&format!("{path} ({})", denied.code()));
            let now = core.cluster_time();
            let denial = Denial { request: core.own_request(now), call, actor, origin: origin.clone() };
            self.denials.take(now, denial);
        }
        denied.into()
    }

    fn no_cluster(&self) -> Fault {
        let reason = match &*self.readiness.borrow() {
            Readiness::NotReady { reason } | Readiness::Failed { reason } => reason.clone(),
            Readiness::Ready => "it has only just joined its cluster".to_owned(),
        };
        let next_step = "resolve the cause given; the master's log has details";
        Fault::new(
            tonic::Code::Unavailable,
            codes::NO_CLUSTER,
            format!("this master is not ready: {reason}"),
            next_step,
        )
    }
}

fn is_other_user(request: &Request<Body>) -> bool {
    request.extensions().get::<Peer>().is_none_or(|peer| peer.is_other_user)
}

fn too_many(why: LimitExceeded) -> Fault {
    let next_step = "try again later, or connect to another master";
    Fault::new(tonic::Code::ResourceExhausted, codes::TOO_MANY_REQUESTS, why, next_step)
}

/// Returns the caller's timeout, from the `grpc-timeout` header.
fn deadline(request: &Request<Body>) -> Duration {
    let text = request.headers().get("grpc-timeout").and_then(|value| value.to_str().ok());
    let default = if request.uri().path().starts_with("/squall.v1.Pipelines/") { PIPELINE_DEADLINE } else { DEADLINE };
    text.and_then(timeout).unwrap_or(default)
}

/// Parses a `grpc-timeout`: at most eight digits and a unit.
fn timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number =
        Some(digits).filter(|it| it.len() <= 8 && it.bytes().all(|byte| byte.is_ascii_digit()))?.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(number * 3_600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_parsed_in_each_unit_and_an_invalid_one_is_ignored() {
        for (text, wanted) in [
            ("2H", Some(Duration::from_secs(7_200))),
            ("3M", Some(Duration::from_secs(180))),
            ("4S", Some(Duration::from_secs(4))),
            ("500m", Some(Duration::from_millis(500))),
            ("7u", Some(Duration::from_micros(7))),
            ("99999999n", Some(Duration::from_nanos(99_999_999))),
            ("", None),
            ("S", None),
            ("-1S", None),
            ("999999999S", None),
            ("5é", None),
        ] {
            assert_eq!(timeout(text), wanted, "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn parsing_a_deadline_never_panics(text in "\\PC{0,10}|[0-9]{0,9}[HMSmun]") {
            let _ = timeout(&text);
        }
    }
}
