//! The options of the PostgreSQL sink.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{BoltDeclarer, Column, OnError, Secret, TopologyBuilder};

use super::destination::Destination;
use super::session::Session;
use super::task::Postgres;
use super::{check_url, names};
use crate::columns::check_key;
use crate::connector::{Commits, DeclaredSink, OptionError, SinkConnector};
use crate::database::task::TableSink;
use crate::facts::SinkFacts;

/// A local run waits this long for the table's constraints before it starts.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Appends rows to a PostgreSQL table, or upserts them by key.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PostgresSinkOptions {
    /// The connection URL: `postgres://USER:PASSWORD@HOST:5432/DATABASE?sslmode=verify-full`.
    #[schemars(extend("x-role" = "connection"))]
    pub url: Secret,
    /// The password, if it is not in the URL.
    #[schemars(extend("x-role" = "connection"))]
    pub password: Option<Secret>,
    /// An existing table, as `TABLE` or `SCHEMA.TABLE`. Names are case-sensitive.
    #[schemars(extend("x-role" = "target"))]
    pub table: String,
    /// The columns of a unique index. With a key, a row replaces the one with the same key; without, it is appended.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// Replaces the character NUL in text with U+FFFD, instead of rejecting the row.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub replace_nul: bool,
    /// With checkpoints, commits rows after each checkpoint, exactly once. With `false`, rows are committed at once,
    /// and a rollback writes them again.
    #[serde(default = "crate::marker::enabled")]
    #[schemars(extend("x-role" = "tuning"))]
    pub exactly_once: bool,
}

impl PostgresSinkOptions {
    /// Creates options that append to `table`.
    pub fn new(url: Secret, table: impl Into<String>) -> Self {
        Self { url, password: None, table: table.into(), key: Vec::new(), replace_nul: false, exactly_once: true }
    }

    fn destination(&self, sink: &DeclaredSink) -> Destination {
        Destination {
            id: sink.id.clone(),
            stored_name: sink.id.clone(),
            url: self.url.clone(),
            password: self.password.clone(),
            table: self.table.clone(),
            key: self.key.clone(),
            input: sink.input.clone(),
            has_markers: self.exactly_once,
            has_explicit_on_error: sink.has_explicit_on_error,
            fails: sink.on_error == OnError::Fail,
            has_several_tasks: false,
        }
    }

    fn destinations(sinks: &[(&Self, &DeclaredSink)]) -> Vec<Destination> {
        sinks.iter().map(|(options, sink)| options.destination(sink)).collect()
    }
}

impl SinkConnector for PostgresSinkOptions {
    const TYPE: &'static str = "postgres";

    fn facts(&self) -> SinkFacts {
        super::facts::sink(self)
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        let mut errors = Vec::from_iter(check_url(&self.url).err());
        errors.extend(names::check_table(&self.table).err().map(|error| OptionError::new("table", error)));
        let bad_names = input.iter().filter_map(|column| names::check(&column.name).err());
        errors.extend(bad_names.map(|error| OptionError::new("input", error)));
        if input.is_empty() {
            errors.push(OptionError::new("input", "the input has no columns"));
        }
        errors.extend(check_key(&self.key, input));
        errors
    }

    fn key(&self) -> &[String] {
        &self.key
    }

    fn is_idempotent(&self) -> bool {
        !self.key.is_empty()
    }

    fn can_delete(&self) -> bool {
        !self.key.is_empty()
    }

    fn commits(&self) -> Commits {
        if self.exactly_once {
            Commits::AfterCheckpoints("rows are committed after each checkpoint")
        } else {
            Commits::Immediately("`exactly_once` is off")
        }
    }

    fn is_fenced(&self) -> bool {
        true
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        on_error: OnError,
        input: &[Column],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        self.add_among(topology, &DeclaredSink::new(id, on_error, input.to_vec()), &[])
    }

    fn add_among<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        sink: &DeclaredSink,
        others: &[(&Self, &DeclaredSink)],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        self.check(&sink.input).into_iter().next().map_or(Ok(()), Err)?;

        let own = self.destination(sink);
        let others = Self::destinations(others);
        let replace_nul = self.replace_nul;
        Ok(topology.sink(&sink.id, sink.on_error, move || {
            TableSink::new(Postgres::new(own.clone(), others.clone(), replace_nul))
        }))
    }

    fn needs_checkpoints(&self, sink: &DeclaredSink, others: &[(&Self, &DeclaredSink)]) -> bool {
        let inspect = async {
            let session = Session::open(&self.destination(sink), &Self::destinations(others)).await.ok()?;
            Some(session.catalog.group.is_tied() && session.create_markers().await.is_ok())
        };
        let limited = async { tokio::time::timeout(INSPECT_TIMEOUT, Box::pin(inspect)).await };

        // The sink reports any failure when it starts.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        self.exactly_once && runtime.is_ok_and(|runtime| runtime.block_on(limited) == Ok(Some(true)))
    }
}
