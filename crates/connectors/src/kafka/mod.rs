//! A source that reads a Kafka topic, and a sink that writes one. Both use librdkafka.

mod client;
mod facts;
mod link;
mod oauth;
pub(crate) mod sample;
mod sasl;
mod sink;
mod source;

pub use client::{ClientOptions, Property};
pub use sasl::{Mechanism, Sasl};
pub use sink::{Compression, KafkaSinkOptions};
pub use source::{KafkaSourceOptions, KeyType, Start};

pub use crate::OnLoss;
pub use crate::tls::Tls;
