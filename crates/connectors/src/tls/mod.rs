//! The TLS set-up of all connectors.

#[cfg(any(feature = "mqtt", feature = "nats", feature = "postgres", feature = "redis"))]
pub(crate) mod client;
#[cfg(any(feature = "kafka", feature = "mqtt", feature = "nats", feature = "redis"))]
mod options;
#[cfg(any(
    feature = "http",
    feature = "http-ingest",
    feature = "mqtt",
    feature = "mysql",
    feature = "nats",
    feature = "postgres",
    feature = "redis",
    feature = "results",
    feature = "s3"
))]
pub(crate) mod pem;

#[cfg(any(feature = "kafka", feature = "mqtt", feature = "nats", feature = "redis"))]
pub use options::Tls;
