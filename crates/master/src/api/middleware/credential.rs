//! Ends a call when the token or certificate that opened it stops being valid.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Frame;
use squall_control::SecretHash;
use squall_types::cluster::{Fingerprint, UnixMillis};
use tonic::Status;
use tonic::body::Body;

use crate::api::fault::Fault;
use crate::api::slot_token::Grant;
use crate::certs::{Identity, Peer};
use crate::core::Core;
use crate::tokens::{Denied, Secret};

/// The interval at which expiry is checked. A revocation is noticed as soon as it is applied.
const CHECK: Duration = Duration::from_secs(1);

/// The credential that a caller presented.
#[derive(Clone)]
pub(super) enum Credential {
    Token(SecretHash),
    Certificate { expires_at: UnixMillis },
    NodeKey(Fingerprint),
    Slot(Grant),
}

impl Credential {
    /// Returns the credential of a request. Daemons keep their connections when their certificates expire, so
    /// that a missed renewal does not stop the cluster at once.
    pub(super) fn of(request: &Request<Body>, core: &Core) -> Option<Self> {
        if let Some(header) = request.headers().get(http::header::AUTHORIZATION).and_then(|it| it.to_str().ok()) {
            let token = Secret::from_header(header).map(|secret| Self::Token(secret.hash()));
            return token.or_else(|| Grant::open(core, header).map(Self::Slot));
        }
        let peer = request.extensions().get::<Peer>()?;
        if let Some(key) = peer.node_key {
            return Some(Self::NodeKey(key));
        }

        let is_user = matches!(peer.identity, Ok(Some(Identity::User { .. })));
        peer.expires_at.filter(|_| is_user).map(|expires_at| Self::Certificate { expires_at })
    }

    /// Checks that the credential is still valid.
    pub(super) fn check(&self, core: &Core) -> Result<(), Denied> {
        let now = core.env.clock.now();
        match *self {
            Self::Slot(ref grant) => grant.versions(&core.read()).next().map(drop).ok_or(Denied::Unknown),
            Self::Token(hash) => core.read().token(&hash, now).map(drop).ok_or(Denied::Unknown),
            Self::Certificate { expires_at } if expires_at < now => Err(Denied::CertificateExpired),
            Self::NodeKey(key) if core.read().is_revoked(key) => Err(Denied::NodeRemoved),
            Self::Certificate { .. } | Self::NodeKey(_) => Ok(()),
        }
    }

    /// Waits until the credential is revoked or expires.
    pub(super) async fn ended(self, core: Arc<Core>) -> Fault {
        let mut applied = core.shared.applied();
        loop {
            applied.mark_unchanged();
            if let Err(denied) = self.check(&core) {
                return denied.into();
            }
            if let Ok(Err(_)) = tokio::time::timeout(CHECK, applied.changed()).await {
                // The log has stopped, so only expiry is left.
                tokio::time::sleep(CHECK).await;
            }
        }
    }

    /// Wraps a response so that it ends with an error as soon as the credential is revoked or expires.
    pub(super) fn guard(self, core: Arc<Core>, response: Response<Body>) -> Response<Body> {
        // A response whose status is in its headers has no body.
        if response.headers().contains_key("grpc-status") {
            return response;
        }
        response.map(|body| {
            let start = Some((BodyStream::new(body), Box::pin(self.ended(core))));
            let frames = futures_util::stream::unfold(start, |state| async move {
                let (mut frames, mut ended) = state?;
                let next = tokio::select! {
                    biased;
                    fault = &mut ended => Err(fault),
                    frame = frames.next() => Ok(frame?),
                };
                Some(match next {
                    Ok(frame) => (frame, Some((frames, ended))),
                    Err(fault) => (trailers(fault), None),
                })
            });
            Body::new(StreamBody::new(frames.fuse()))
        })
    }
}

fn trailers(fault: Fault) -> Result<Frame<bytes::Bytes>, Status> {
    let mut headers = HeaderMap::new();
    Status::from(fault).add_header(&mut headers)?;
    Ok(Frame::trailers(headers))
}
