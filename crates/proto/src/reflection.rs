//! A gRPC reflection service that is built on first use.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic_reflection::server::{Builder, v1, v1alpha};

/// gRPC reflection of one version, made when somebody first asks: it takes megabytes and milliseconds, and most processes are never asked.
#[derive(Clone)]
pub struct Reflection<S> {
    descriptors: &'static [u8],
    make: fn(Builder<'static>) -> S,
    made: Arc<OnceLock<S>>,
}

/// gRPC reflection for services whose descriptors these are: [`DESCRIPTORS`](crate::DESCRIPTORS) or
/// [`SLOT_DESCRIPTORS`](crate::SLOT_DESCRIPTORS). Many tools ask by the name that it had before it was done, so it is there twice.
#[must_use]
pub fn reflection(
    descriptors: &'static [u8],
) -> (
    Reflection<v1::ServerReflectionServer<impl v1::ServerReflection>>,
    Reflection<v1alpha::ServerReflectionServer<impl v1alpha::ServerReflection>>,
) {
    const GENERATED: &str = "the descriptors are those that the services were generated from";
    (
        Reflection::new(descriptors, |builder| builder.build_v1().expect(GENERATED)),
        Reflection::new(descriptors, |builder| builder.build_v1alpha().expect(GENERATED)),
    )
}

impl<S> Reflection<S> {
    fn new(descriptors: &'static [u8], make: fn(Builder<'static>) -> S) -> Self {
        Self { descriptors, make, made: Arc::default() }
    }
}

impl<S> Service<http::Request<Body>> for Reflection<S>
where
    S: Service<http::Request<Body>, Error = Infallible> + Clone,
{
    type Response = S::Response;
    type Error = Infallible;
    type Future = S::Future;

    /// What is generated is always ready.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> S::Future {
        let make = || (self.make)(Builder::configure().register_encoded_file_descriptor_set(self.descriptors));
        self.made.get_or_init(make).clone().call(request)
    }
}

impl<S: NamedService> NamedService for Reflection<S> {
    const NAME: &'static str = S::NAME;
}
