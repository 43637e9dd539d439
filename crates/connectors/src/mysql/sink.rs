//! The options of the MySQL sink.

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{BoltDeclarer, Column, OnError, Secret, TopologyBuilder};

use super::names;
use super::task::Mysql;
use super::url::parse_literal;
use crate::columns::check_key;
use crate::connector::{Commits, DeclaredSink, OptionError, SinkConnector};
use crate::database::task::TableSink;
use crate::facts::{Compares, SinkFacts, Target, Writes};
use crate::lease::Lease;

/// Appends rows to a table of MySQL or MariaDB, or upserts them by key.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MysqlSinkOptions {
    /// The connection URL: `mysql://USER:PASSWORD@HOST:3306/DATABASE?ssl-mode=verify_identity`.
    #[schemars(extend("x-role" = "connection"))]
    pub url: Secret,
    /// The password, if it is not in the URL.
    #[schemars(extend("x-role" = "connection"))]
    pub password: Option<Secret>,
    /// An existing InnoDB table, as `TABLE` or `DATABASE.TABLE`.
    #[schemars(extend("x-role" = "target"))]
    pub table: String,
    /// The columns of a unique index. With a key, a row replaces the one with the same key; without, it is appended.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// With checkpoints, commits rows after each checkpoint, exactly once. With `false`, rows are committed at once,
    /// and a rollback writes them again.
    #[serde(default = "crate::marker::enabled")]
    #[schemars(extend("x-role" = "tuning"))]
    pub exactly_once: bool,
}

impl MysqlSinkOptions {
    /// Creates options that append to `table`.
    pub fn new(url: Secret, table: impl Into<String>) -> Self {
        Self { url, password: None, table: table.into(), key: Vec::new(), exactly_once: true }
    }
}

impl SinkConnector for MysqlSinkOptions {
    const TYPE: &'static str = "mysql";

    fn facts(&self) -> SinkFacts {
        let writes = if self.key.is_empty() { Writes::Appends } else { Writes::Upserts(self.key.clone()) };

        // The URL's database is only the default for a name without one.
        let url = parse_literal(&self.url).ok().flatten().filter(|_| !self.table.contains('.'));
        let target = Target { name: self.table.clone(), database: url.map(|url| url.database) };

        SinkFacts { target: Some(target), compares: Compares::KeysAndWindows, ..SinkFacts::new(writes) }
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        let mut errors = Vec::from_iter(parse_literal(&self.url).err());
        errors.extend(names::check_table(&self.table).err().map(|error| OptionError::new("table", error)));

        if input.is_empty() {
            errors.push(OptionError::new("input", "the input has no columns"));
        }
        for (index, column) in input.iter().enumerate() {
            errors.extend(names::check(&column.name).err().map(|error| OptionError::new("input", error)));
            if let Some(twin) = input[..index].iter().find(|it| names::is_same(&it.name, &column.name)) {
                let message = format!("`{}` and `{}` are one column in MySQL; rename one", twin.name, column.name);
                errors.push(OptionError::new("input", message));
            }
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

    fn is_fenced(&self) -> bool {
        self.is_idempotent()
    }

    fn commits(&self) -> Commits {
        if self.exactly_once {
            Commits::AfterCheckpoints("rows are committed after each checkpoint")
        } else {
            Commits::Immediately("`exactly_once` is off")
        }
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
        if let Some(error) = self.check(&sink.input).into_iter().next() {
            return Err(error);
        }

        let task = Mysql {
            url: self.url.clone(),
            password: self.password.clone(),
            table: self.table.clone(),
            key: self.key.clone(),
            input: sink.input.clone(),
            has_markers: self.exactly_once,
            has_explicit_on_error: sink.has_explicit_on_error,
            fails: sink.on_error == OnError::Fail,
            lease: Lease::default(),
            others: others.iter().map(|(other, _)| (other.url.clone(), other.table.clone())).collect(),
        };
        Ok(topology.sink(&sink.id, sink.on_error, move || TableSink::new(task.clone())))
    }
}
