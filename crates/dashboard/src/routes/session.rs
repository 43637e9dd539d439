//! Signs viewers in and out.

use std::sync::Arc;

use axum::extract::State;
use axum::response::IntoResponse;
use axum::{Extension, Json};
use http::header::{ORIGIN, SET_COOKIE};
use http::{HeaderMap, StatusCode};
use squall_daemon::certs::Peer;
use squall_types::cluster;

use crate::App;
use crate::auth::{Viewer, bearer, set_cookie};
use crate::backend::{Backend, Credentials, Principal};
use crate::extract::Body;
use crate::failure::Failure;
use crate::types::{Mode, Role, Session, SignIn};

pub(super) async fn show(viewer: Viewer) -> Json<Session> {
    session(&viewer.app.backend, &viewer.credentials, viewer.principal)
}

pub(super) async fn sign_in(
    State(app): State<Arc<App>>,
    peer: Option<Extension<Peer>>,
    headers: HeaderMap,
    Body(SignIn { token }): Body<SignIn>,
) -> Result<impl IntoResponse, Failure> {
    let token = token.trim();
    let credentials =
        Credentials { authorization: Some(bearer(token)), peer: peer.map(|Extension(peer)| peer), hides_rows: false };
    let principal = app.backend.authenticate(&credentials)?;
    let cookie =
        set_cookie(app.backend.requires_token_of(&credentials).then_some(token), &app.site, is_https(&headers));
    Ok(([(SET_COOKIE, cookie)], session(&app.backend, &credentials, principal)))
}

pub(super) async fn sign_out(State(app): State<Arc<App>>, headers: HeaderMap) -> impl IntoResponse {
    (StatusCode::NO_CONTENT, [(SET_COOKIE, set_cookie(None, &app.site, is_https(&headers)))])
}

/// Returns `true` if the browser uses HTTPS, perhaps through a proxy.
fn is_https(headers: &HeaderMap) -> bool {
    headers.get(ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https://"))
}

fn session(backend: &Backend, credentials: &Credentials, principal: Principal) -> Json<Session> {
    Json(Session {
        user: principal.user,
        role: match principal.role {
            cluster::Role::Read => Role::Read,
            cluster::Role::Operate => Role::Operate,
            cluster::Role::Admin => Role::Admin,
        },
        auth_required: backend.requires_token_of(credentials),
        mode: if matches!(backend, Backend::Local(_)) { Mode::Local } else { Mode::Cluster },
        release: env!("CARGO_PKG_VERSION"),
    })
}
