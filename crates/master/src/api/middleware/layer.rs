//! The tower layer that applies the middleware to the gRPC services.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{Request, Response};
use tonic::body::Body;
use tonic::service::Routes;
use tower::{Layer, Service};

use super::Middleware;

/// Wraps services in a [`Middleware`].
#[derive(Clone)]
pub(crate) struct MiddlewareLayer(pub Arc<Middleware>);

impl<S> Layer<S> for MiddlewareLayer {
    type Service = MiddlewareService<S>;

    fn layer(&self, inner: S) -> MiddlewareService<S> {
        MiddlewareService { middleware: self.0.clone(), inner }
    }
}

/// Services wrapped in the middleware.
#[derive(Clone)]
pub(crate) struct MiddlewareService<S> {
    middleware: Arc<Middleware>,
    /// The services that are available before the cluster has formed.
    inner: S,
}

impl Service<Request<Body>> for MiddlewareService<Routes> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (middleware, forming) = (self.middleware.clone(), self.inner.clone());
        Box::pin(async move { Ok(Box::pin(middleware.pass(request, forming)).await) })
    }
}
