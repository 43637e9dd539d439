//! Routes a call to the leader, locally or over the network. Without a leader, waits until the caller's deadline.
//!
//! A call with one request message is retried on the next leader, which request ids make safe. A client-streaming call
//! is forwarded only once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Response};
use squall_proto::Failure;
use squall_raft::Role;
use squall_types::{Code, codes};
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tower::Service;

use super::request::{FORWARDED, OF_WORKER, ON_BEHALF_OF, REQUEST_ID, RESPONSE_MARGIN, ROLE, dispatch, read_body};
use super::table::{Call, Place, Sends};
use crate::api::fault::{Answer, Fault};
use crate::api::request_context::RequestContext;
use crate::core::{Core, Leader};
use crate::tokens::Caller;

/// The pause before a retry on the same leader.
const PAUSE: Duration = Duration::from_millis(20);
/// The time for which a call that allows a stale response waits for a leader.
const STALE_AFTER: Duration = Duration::from_millis(1_500);

/// A call that is being routed to the leader.
pub(super) struct Forwarding<'a> {
    pub core: &'a Arc<Core>,
    pub call: &'a Call,
    pub until: Instant,
    pub routes: Routes,
    pub longest_message: usize,
}

impl Forwarding<'_> {
    pub(super) async fn run(mut self, mut request: Request<Body>) -> Answer<Response<Body>> {
        let forwarded = request.headers().contains_key(FORWARDED);
        self.assign_request_id(&mut request, forwarded);
        match self.call.sends {
            Sends::Many => self.once(request, forwarded).await,
            Sends::One => self.until_answered(request, forwarded).await,
        }
    }

    /// Gives the call a request id if it has none. All attempts share the id, so a retry on the next leader is safe.
    fn assign_request_id(&self, request: &mut Request<Body>, forwarded: bool) {
        let received = request.headers().get(REQUEST_ID).filter(|_| forwarded);
        let id = received.and_then(|id| id.to_str().ok()?.parse().ok());
        let id = id.unwrap_or_else(|| self.core.own_request(self.core.wall_time().max(self.core.cluster_time())));
        if let Some(context) = request.extensions_mut().get_mut::<RequestContext>() {
            context.request = Some(id);
        }
    }

    async fn once(&mut self, request: Request<Body>, forwarded: bool) -> Answer<Response<Body>> {
        let until = self.until - RESPONSE_MARGIN;
        match self.leader(until, forwarded).await? {
            Leader::Here => dispatch(&mut self.routes, request).await,
            Leader::Remote { address, .. } => {
                Ok(self.forward_to(&address, request).await.unwrap_or_else(Status::into_http))
            }
            Leader::Unknown => Err(self.no_leader()),
        }
    }

    async fn until_answered(&mut self, request: Request<Body>, forwarded: bool) -> Answer<Response<Body>> {
        let (head, body) = request.into_parts();
        let kept = read_body(body, self.longest_message, self.until).await?;
        let stale = self.call.place == Place::LeaderOrStale && !forwarded;
        let until = if stale { self.until.min(Instant::now() + STALE_AFTER) } else { self.until } - RESPONSE_MARGIN;
        let mut last = None;
        loop {
            let leader = match self.leader(until, forwarded).await {
                Ok(Leader::Unknown) => break,
                Ok(leader) => leader,
                Err(fault) => return Err(fault),
            };
            match self.attempt(&leader, copy(&head, &kept, false), until).await {
                Some(response) if !is_retryable(&response) => return Ok(response),
                response => last = response.or(last),
            }
            if Instant::now() + PAUSE >= until {
                break;
            }
            self.changed_or_paused().await;
        }
        if stale {
            return dispatch(&mut self.routes, copy(&head, &kept, true)).await;
        }
        last.map_or_else(|| Err(self.no_leader()), Ok)
    }

    /// Returns the leader's response, or `None` if the leader changes first.
    async fn attempt(&mut self, leader: &Leader, request: Request<Body>, until: Instant) -> Option<Response<Body>> {
        let mut watch = self.core.leader.clone();
        let changed = watch.wait_for(|now| now != leader);
        let answered = async {
            match leader {
                Leader::Here => {
                    dispatch(&mut self.routes.clone(), request).await.unwrap_or_else(|it| Status::from(it).into_http())
                }
                Leader::Remote { address, .. } => {
                    self.forward_to(address, request).await.unwrap_or_else(Status::into_http)
                }
                Leader::Unknown => Status::from(self.no_leader()).into_http(),
            }
        };
        tokio::select! {
            biased;
            response = answered => Some(response),
            // A change of leader does not interrupt a call that this master is serving itself.
            _ = changed, if *leader != Leader::Here => None,
            () = tokio::time::sleep_until(until) => None,
        }
    }

    async fn changed_or_paused(&self) {
        let mut watch = self.core.leader.clone();
        watch.mark_unchanged();
        let _ = tokio::time::timeout(PAUSE, watch.changed()).await;
    }

    /// Waits for a leader. A call that was already forwarded is not forwarded again.
    async fn leader(&self, until: Instant, forwarded: bool) -> Answer<Leader> {
        let mut watch = self.core.leader.clone();
        let known = |leader: &Leader| match leader {
            Leader::Here => true,
            Leader::Remote { .. } => !forwarded,
            Leader::Unknown => false,
        };
        let until = if forwarded { until.min(Instant::now() + PAUSE) } else { until };
        if self.is_removed() {
            return Ok(Leader::Unknown);
        }
        match timeout_at(until, watch.wait_for(known)).await {
            Ok(Ok(leader)) => Ok(leader.clone()),
            _ if forwarded => Err(self.forwarding_loop()),
            _ => Ok(Leader::Unknown),
        }
    }

    async fn forward_to(&self, address: &str, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        let context = request.extensions_mut().remove::<RequestContext>();
        let headers = request.headers_mut();
        let origin = context.as_ref().and_then(|it| HeaderValue::from_str(it.origin.as_str()).ok());
        headers.insert(FORWARDED, origin.unwrap_or(HeaderValue::from_static("unknown")));
        let id = context.as_ref().and_then(|it| HeaderValue::from_str(&it.request?.to_string()).ok());
        headers.extend(id.map(|id| (http::HeaderName::from_static(REQUEST_ID), id)));
        headers.remove(ON_BEHALF_OF);
        headers.remove(OF_WORKER);
        headers.remove(ROLE);
        if let Some(RequestContext { caller: Caller::User { role, .. }, .. }) = &context {
            headers.insert(ROLE, HeaderValue::from_static(role.as_str()));
        }
        if let Some(RequestContext { caller: Caller::Worker(name), .. }) = &context {
            let name = HeaderValue::from_str(name.as_str()).expect("a name is a valid header value");
            headers.insert(OF_WORKER, name);
        }
        let actor = context.and_then(|it| it.actor).and_then(|name| HeaderValue::from_str(name.as_str()).ok());
        headers.extend(actor.map(|name| (http::HeaderName::from_static(ON_BEHALF_OF), name)));
        if self.call.sends == Sends::One {
            let left = self.until.saturating_duration_since(Instant::now()).saturating_sub(RESPONSE_MARGIN);
            // The header allows eight digits, which is over a day in milliseconds.
            let text = format!("{}m", left.as_millis().min(99_999_999));
            headers.insert("grpc-timeout", HeaderValue::from_str(&text).expect("a timeout is a valid header value"));
        }
        let mut channel = self.core.peers.channel(address);
        let lost = |error: tonic::transport::Error| Status::from(self.lost(address, &error));
        std::future::poll_fn(|context| channel.poll_ready(context)).await.map_err(lost)?;
        channel.call(request).await.map_err(lost)
    }

    fn lost(&self, address: &str, error: &dyn std::error::Error) -> Fault {
        let cause = format!("cannot reach the leader at {address}: {}", innermost(error));
        let next_step = "try again; another master takes over within a second";
        Fault::new(tonic::Code::Unavailable, codes::NO_LEADER_IN_TIME, cause, next_step)
    }

    /// Returns `true` if this master was removed from the cluster, so that waiting for a leader is pointless.
    fn is_removed(&self) -> bool {
        self.core.log.status().borrow().role == Role::Removed
    }

    fn no_leader(&self) -> Fault {
        if self.is_removed() {
            let cause = "this master is no longer a member of its cluster";
            let next_step = "connect to another master, and stop this one";
            return Fault::new(tonic::Code::Unavailable, codes::MASTER_REMOVED, cause, next_step);
        }
        let cause = "no leader accepted the call before its deadline";
        let next_step = "check `squall masters`: a majority of the masters must be running and connected";
        Fault::new(tonic::Code::Unavailable, codes::NO_LEADER_IN_TIME, cause, next_step)
    }

    fn forwarding_loop(&self) -> Fault {
        let cause = "the call was forwarded to a master that is not the leader";
        let leader = match &*self.core.leader.borrow() {
            Leader::Remote { address, .. } => Some(address.clone()),
            Leader::Here | Leader::Unknown => None,
        };
        Fault::new(tonic::Code::Unavailable, codes::FORWARDED_IN_A_CIRCLE, cause, "try again").with_leader(leader)
    }
}

fn copy(head: &http::request::Parts, kept: &Bytes, stale: bool) -> Request<Body> {
    let mut head = head.clone();
    if stale && let Some(context) = head.extensions.get_mut::<RequestContext>() {
        context.stale = true;
    }
    Request::from_parts(head, Body::new(axum::body::Body::from(kept.clone())))
}

/// Returns `true` if a response says that the master was not the leader or lost its leadership.
fn is_retryable(response: &Response<Body>) -> bool {
    const RETRYABLE: [Code; 6] = [
        codes::NOT_LEADER,
        codes::NO_LEADER,
        codes::OUTCOME_UNKNOWN,
        codes::NO_LEADER_IN_TIME,
        codes::FORWARDED_IN_A_CIRCLE,
        codes::MASTER_REMOVED,
    ];
    let status = Status::from_header_map(response.headers());
    status.and_then(|status| Failure::from_status(&status)).is_some_and(|failure| RETRYABLE.contains(&failure.code))
}

fn innermost(error: &dyn std::error::Error) -> String {
    let mut inner = error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    inner.to_string()
}
