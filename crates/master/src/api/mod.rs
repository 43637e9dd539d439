//! The master's gRPC API: the services, the middleware in front of them, and their error and message types.

pub(crate) mod convert;
pub(crate) mod denials;
pub(crate) mod fault;
pub(crate) mod middleware;
pub(crate) mod request_context;
pub(crate) mod services;
mod slot_token;
