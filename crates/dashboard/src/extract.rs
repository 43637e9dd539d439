//! Extractors that report bad input as a [`Failure`].

use std::time::Duration;

use axum::Json;
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use http::StatusCode;
use http::request::Parts;
use serde::de::DeserializeOwned;

use crate::failure::Failure;

/// A JSON body. Its content type is required, because an HTML form on another site cannot set it.
///
/// The client has `SECONDS` to send it.
pub(crate) struct Body<T, const SECONDS: u64 = 10>(pub T);

impl<S: Send + Sync, T: DeserializeOwned, const SECONDS: u64> FromRequest<S> for Body<T, SECONDS> {
    type Rejection = Failure;

    async fn from_request(request: Request, state: &S) -> Result<Self, Failure> {
        let read = tokio::time::timeout(Duration::from_secs(SECONDS), Json::<T>::from_request(request, state)).await;
        let read = read.map_err(|_| Failure::invalid(StatusCode::REQUEST_TIMEOUT, "the body is incomplete".into()))?;
        read.map(|Json(body)| Self(body)).map_err(|error| Failure::invalid(error.status(), error.body_text()))
    }
}

/// The query parameters.
pub(crate) struct Params<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let query = Query::try_from_uri(&parts.uri).map(|Query(params)| Self(params));
        query.map_err(|error| Failure::invalid(error.status(), error.body_text()))
    }
}

/// The topology's name in the path, or a tuple of all names in the path.
pub(crate) struct Name<T = String>(pub T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Name<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let path = Path::from_request_parts(parts, state).await.map(|Path(name)| Self(name));
        path.map_err(|error| Failure::invalid(error.status(), error.body_text()))
    }
}
