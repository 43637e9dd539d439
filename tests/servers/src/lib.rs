//! Installs and runs Kafka and PostgreSQL for tests.
