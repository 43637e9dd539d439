//! The `result` source, which follows a result of another pipeline.
//!
//! The sources that name one pipeline share a subscription. Each of its steps is one transaction, so their rows always
//! belong to one checkpoint of that pipeline.

mod plan;
mod reader;
mod source;
mod spool;
mod steps;

use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, Secret, SourceSettings, SpoutDeclarer, TopologyBuilder};
use squall_formats::{Field, Fields, Pushdown};
use squall_types::contract::READS;
use squall_types::result::{MAX_FOLLOWED, Position, READS_RESULTS};

use self::plan::{Plan, Table, endpoints};
use self::source::ResultSource;
use crate::connector::{OptionError, SourceConnector};
use crate::facts::{History, SourceFacts, Target};

/// Follows a result of another pipeline: reads its rows, and then their changes.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ResultOptions {
    /// The result, as `PIPELINE.RESULT`.
    #[schemars(extend("x-role" = "target"))]
    pub result: String,
    /// The names and types of the columns to read. A field's `path` names a column that has another name.
    #[schemars(extend("x-role" = "shape"))]
    pub fields: Fields,
    /// The fields that identify a row of the result. Omit it if the result has at most one row.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub key: Vec<String>,
    /// A token that can read the result. Needed only with `url`, if that cluster has TLS or tokens.
    #[schemars(extend("x-role" = "connection"))]
    pub token: Option<Secret>,
    /// The masters of another cluster, such as `https://a:7400,b:7400`. Defaults to the pipeline's own cluster.
    #[schemars(extend("x-role" = "connection"))]
    pub url: Option<String>,
    /// A PEM file with the certificate authority of that cluster. Required with `https`.
    #[schemars(extend("x-role" = "connection"))]
    pub ca_file: Option<PathBuf>,
    /// Lets the source reload a result that was replaced, and may lack rows. Status shows the value to set.
    #[schemars(extend("x-role" = "tuning"))]
    pub accept_reset: Option<String>,
}

impl ResultOptions {
    /// Creates options that read `fields` from `result`, whose rows the fields `key` identify.
    pub fn new(result: impl Into<String>, fields: Fields, key: Vec<String>) -> Self {
        Self { result: result.into(), fields, key, token: None, url: None, ca_file: None, accept_reset: None }
    }

    /// Returns the names of the pipeline and of its result.
    fn names(&self) -> (&str, &str) {
        self.result.split_once('.').unwrap_or_default()
    }

    fn table(&self, id: &str) -> Result<Table, OptionError> {
        let columns = self.check().map_err(|mut errors| errors.swap_remove(0))?;
        let position = |name: &String| crate::columns::find_column("key", name, &columns, &[]);
        let column = |(name, field): (&str, &Field)| {
            Column::new(field.path.first().map_or(name, String::as_str), field.kind.into())
        };

        Ok(Table {
            id: id.to_owned(),
            stored_name: id.to_owned(),
            result: self.names().1.to_owned(),
            columns: self.fields.iter().map(column).collect(),
            key: self.key.iter().map(position).collect::<Result<_, _>>()?,
            accept_reset: self.accept_reset.clone(),
        })
    }

    fn check_connection(&self) -> Result<(), OptionError> {
        self.url.as_deref().map(endpoints).transpose().map_err(|cause| OptionError::new("url", cause))?;

        match (self.url.as_ref().is_some_and(|url| url.starts_with("https:")), &self.ca_file) {
            (true, None) => Err(OptionError::new("url", "set `ca_file` to the other cluster's ca.crt")),
            (false, Some(_)) => Err(OptionError::new("ca_file", "remove it, or set a `url` with https")),
            _ => Ok(()),
        }
    }
}

impl SourceConnector for ResultOptions {
    const TYPE: &'static str = "result";

    fn facts(&self) -> SourceFacts {
        // A second reader does not disturb the first, so a rebuild can load the rows beside it.
        SourceFacts {
            target: Some(Target::new(&self.result)),
            replay: crate::facts::Replay::Whole,
            ..SourceFacts::new(History::Snapshot)
        }
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        let mut errors = Vec::from_iter(self.check_connection().err());

        let (pipeline, name) = self.names();
        if pipeline.is_empty() || name.is_empty() || name.contains('.') {
            errors.push(OptionError::new("result", "write it as PIPELINE.RESULT, such as \"sales.totals\""));
        }
        if self.accept_reset.as_ref().is_some_and(|origin| origin.parse::<Position>().is_err()) {
            errors.push(OptionError::new("accept_reset", "copy the value from `squall status`"));
        }

        if self.fields.is_empty() {
            errors.push(OptionError::new("fields", "declare at least one field, such as { id = \"int\" }"));
        }
        for (name, field) in self.fields.iter() {
            if *field != Field::new(field.kind).paths(field.path.first()) {
                errors.push(OptionError::new(
                    "fields",
                    format!("the field `{name}` can only have a type and one `path`"),
                ));
            }
        }
        if errors.is_empty() { Ok(self.fields.columns()) } else { Err(errors) }
    }

    fn is_bounded(&self) -> bool {
        false
    }

    fn is_replayable(&self) -> bool {
        true
    }

    fn is_single_task(&self) -> bool {
        true
    }

    fn change_key(&self) -> Option<&[String]> {
        Some(&self.key)
    }

    fn shares_reader(&self, other: &Self) -> bool {
        self.url == other.url && self.names().0 == other.names().0
    }

    fn add_shared<'a>(
        &self,
        sources: &[(&str, &Self)],
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        let pipeline = self.names().0.to_owned();
        if self.url.is_none() && topology.topology().name.to_string() == pipeline {
            return Err(OptionError::new("result", "a pipeline cannot read its own result; read that result's input"));
        }
        if sources.len() > MAX_FOLLOWED {
            return Err(OptionError::new("result", format!("read at most {MAX_FOLLOWED} results of `{pipeline}`")));
        }

        for (index, (name, options)) in sources.iter().enumerate() {
            if let Some((other, _)) = sources[..index].iter().find(|(_, other)| other.result == options.result) {
                return Err(OptionError::new("result", format!("`{other}` and `{name}` read one result; remove one")));
            }
            if options.token != self.token || options.ca_file != self.ca_file {
                let message = format!("all sources that read `{pipeline}` need the same `token` and `ca_file`");
                return Err(OptionError::new("token", message));
            }
        }

        let reads = Vec::from_iter(self.url.is_none().then(|| pipeline.clone()));
        let plan = Arc::new(Plan {
            pipeline,
            url: self.url.clone(),
            ca_file: self.ca_file.clone(),
            token: self.token.clone(),
            tables: sources.iter().map(|(id, options)| options.table(id)).collect::<Result<_, _>>()?,
        });
        let names = Vec::from_iter(self.fields.iter().map(|(name, _)| name.to_owned()));

        let columns_read =
            Vec::from_iter(plan.tables.iter().filter(|_| self.url.is_none()).map(|it| it.read(&plan.pipeline)));

        let spout = topology.source(id, settings, move || ResultSource::new(Arc::clone(&plan), &names));
        Ok(spout
            .config(READS_RESULTS.key(), serde_json::json!(reads))
            .config(READS.key(), serde_json::json!(columns_read)))
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        _: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        self.add_shared(&[(id, self)], topology, id, settings)
    }
}
