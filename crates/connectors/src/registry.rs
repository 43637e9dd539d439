//! The interface between connectors and pipeline files.

pub use crate::connector::{
    Commits, DeclaredSink, EPHEMERAL_SETTING, LEFT_BEHIND, LISTEN_URL, OptionError, SinkConnector, SourceConnector,
    TableConnector,
};

/// Calls `visitor` once for each connector of this build.
pub fn visit(visitor: &mut impl Visitor) {
    visitor.source::<crate::file::FileSourceOptions>();
    visitor.sink::<crate::file::FileSinkOptions>();
    visitor.source::<crate::stdio::StdinOptions>();
    visitor.sink::<crate::stdio::StdoutOptions>();
    visitor.source::<crate::generator::GeneratorOptions>();
    visitor.table::<crate::table::FileTableOptions>();
    #[cfg(feature = "http")]
    visitor.sink::<crate::http::HttpSinkOptions>();
    #[cfg(feature = "http")]
    visitor.sink::<crate::http::AlertmanagerOptions>();
    #[cfg(feature = "http-ingest")]
    visitor.source::<crate::ingest::IngestOptions>();
    #[cfg(feature = "websocket")]
    visitor.source::<crate::websocket::WebSocketOptions>();
    #[cfg(feature = "sse")]
    visitor.source::<crate::sse::SseOptions>();
    #[cfg(feature = "bluesky")]
    visitor.source::<crate::bluesky::BlueskyOptions>();
    #[cfg(feature = "kafka")]
    visitor.source::<crate::kafka::KafkaSourceOptions>();
    #[cfg(feature = "kafka")]
    visitor.sink::<crate::kafka::KafkaSinkOptions>();
    #[cfg(feature = "mqtt")]
    visitor.source::<crate::mqtt::MqttSourceOptions>();
    #[cfg(feature = "mqtt")]
    visitor.sink::<crate::mqtt::MqttSinkOptions>();
    #[cfg(feature = "nats")]
    visitor.source::<crate::nats::NatsSourceOptions>();
    #[cfg(feature = "nats")]
    visitor.sink::<crate::nats::NatsSinkOptions>();
    #[cfg(feature = "redis")]
    visitor.source::<crate::redis::RedisSourceOptions>();
    #[cfg(feature = "redis")]
    visitor.sink::<crate::redis::RedisSinkOptions>();
    #[cfg(feature = "postgres")]
    visitor.source::<crate::postgres::PostgresCdcOptions>();
    #[cfg(feature = "postgres")]
    visitor.sink::<crate::postgres::PostgresSinkOptions>();
    #[cfg(feature = "postgres")]
    visitor.table::<crate::postgres::PostgresTableOptions>();
    #[cfg(feature = "mysql")]
    visitor.sink::<crate::mysql::MysqlSinkOptions>();
    #[cfg(feature = "mysql")]
    visitor.table::<crate::mysql::MysqlTableOptions>();
    #[cfg(feature = "results")]
    visitor.source::<crate::result::ResultOptions>();
    #[cfg(feature = "s3")]
    visitor.source::<crate::s3::S3SourceOptions>();
    #[cfg(feature = "s3")]
    visitor.sink::<crate::s3::S3SinkOptions>();
}

/// Returns the cargo feature that adds the connectors whose `type` is `name`, if this build lacks it.
pub fn missing_feature(name: &str) -> Option<&'static str> {
    let features = [
        ("bluesky", cfg!(feature = "bluesky")),
        ("kafka", cfg!(feature = "kafka")),
        ("mqtt", cfg!(feature = "mqtt")),
        ("mysql", cfg!(feature = "mysql")),
        ("nats", cfg!(feature = "nats")),
        ("postgres", cfg!(feature = "postgres")),
        ("redis", cfg!(feature = "redis")),
        ("results", cfg!(feature = "results")),
        ("s3", cfg!(feature = "s3")),
        ("sse", cfg!(feature = "sse")),
        ("websocket", cfg!(feature = "websocket")),
    ];
    let name = match name {
        "postgres-cdc" => "postgres",
        "result" => "results",
        other => other,
    };
    features.into_iter().find(|(feature, is_built)| *feature == name && !is_built).map(|(feature, _)| feature)
}

/// Returns an option that this build's sink of type `name` lacks, and the cargo feature that adds it.
pub fn missing_sink_option(name: &str) -> Option<(&'static str, &'static str)> {
    let feature = missing_feature("s3")?;
    (name == crate::file::FileSinkOptions::TYPE).then_some(("partition", feature))
}

/// Receives the option type of each connector from [`visit`].
pub trait Visitor {
    /// Receives a source.
    fn source<T: SourceConnector>(&mut self);

    /// Receives a sink.
    fn sink<T: SinkConnector>(&mut self);

    /// Receives a lookup table.
    fn table<T: TableConnector>(&mut self);
}
