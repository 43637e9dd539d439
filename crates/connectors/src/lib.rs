//! Sources and sinks for files, Kafka and PostgreSQL.
