//! The options of Python bolts and sources.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, SourceSettings, SpoutDeclarer, TimeDomain, TopologyBuilder};
use squall_connectors::facts::{History, SourceFacts};
use squall_connectors::registry::{OptionError, SourceConnector};
use squall_formats::{Fields, Pushdown};
use squall_operators::{Operator, OperatorError, OperatorInput, OperatorOptions};

use super::bolt::{Plan, PythonBolt};
use super::child::Spec;
use super::pool::SharedPool;
use super::source::PythonSource;
use crate::checks::{check_file, check_name, check_shipped, check_timeout, output_schema, plain_columns};
use crate::folders::ShippedFile;

const DEFAULT_BATCH_SIZE: usize = 1_000;
const MAX_BATCH_SIZE: usize = 65_536;
const DEFAULT_RETRY_FOR: Duration = Duration::from_secs(10);
const DEFAULT_CONCURRENCY: usize = 16;
const MAX_CONCURRENCY: usize = 1_000;

/// Calls a Python function for each row, or for each batch of columns.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PythonOptions {
    /// The path of the Python file.
    pub script: PathBuf,
    /// The name of a function in the script, or of a class with a method `process`.
    pub function: String,
    /// The name and type of each column that the function returns.
    pub fields: Fields,
    /// The columns whose values share one state. Without a key, the function has no state.
    #[serde(default)]
    pub key: Vec<String>,
    /// The files and folders that the script needs, such as modules and models. Paths are relative to its folder.
    #[serde(default)]
    pub files: Vec<String>,
    /// Whether the function takes and returns whole columns instead of one row.
    #[serde(default)]
    pub batch: bool,
    /// The most rows to send to Python at once, from 1 to 65536. Defaults to 1000.
    #[serde(default)]
    pub batch_size: Option<usize>,
    /// A process that spends this long on one call is restarted. Defaults to `"30s"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub timeout: Option<Duration>,
    /// A row that fails this long with connection errors or timeouts is rejected if other rows succeed. Defaults to `"10s"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub retry_for: Option<Duration>,
    /// The most calls of an `async` function that one process runs at once, from 1 to 1000. Defaults to 16.
    #[serde(default)]
    pub concurrency: Option<usize>,
    /// Forgets a key's state this long after its last row, by the clock. By default, state is kept until it is emptied.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub ttl: Option<Duration>,
    /// Whether state may hold objects of any class. Loading such state runs code, and fails if a class has moved.
    #[serde(default)]
    pub pickle: bool,
    /// Whether the input is an updating result. A row's `squall.weight` is then 1 if it is added, and -1 if removed.
    #[serde(default)]
    pub changes: bool,
}

/// Reads the rows that a Python generator yields.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PythonSourceOptions {
    /// The path of the Python file.
    #[schemars(extend("x-role" = "shape"))]
    pub script: PathBuf,
    /// The name of a generator function in the script. It takes a position, and yields pairs of a row and a position.
    #[schemars(extend("x-role" = "shape"))]
    pub function: String,
    /// The name and type of each column.
    #[schemars(extend("x-role" = "shape"))]
    pub fields: Fields,
    /// The files and folders that the script needs, such as modules and models. Paths are relative to its folder.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub files: Vec<String>,
}

impl PythonOptions {
    /// Creates the options of a bolt that calls `function` for each row, without state.
    pub fn new(script: impl Into<PathBuf>, function: impl Into<String>, fields: Fields) -> Self {
        Self {
            script: script.into(),
            function: function.into(),
            fields,
            key: Vec::new(),
            files: Vec::new(),
            batch: false,
            batch_size: None,
            timeout: None,
            retry_for: None,
            concurrency: None,
            ttl: None,
            pickle: false,
            changes: false,
        }
    }
}

impl PythonSourceOptions {
    /// Creates the options of a source that reads the generator `function`.
    pub fn new(script: impl Into<PathBuf>, function: impl Into<String>, fields: Fields) -> Self {
        Self { script: script.into(), function: function.into(), fields, files: Vec::new() }
    }

    fn spec(&self) -> Result<Spec, OptionError> {
        spec(&self.script, &self.function, &self.fields, &self.files, "source")
    }
}

/// Checks the options that bolts and sources share. It runs no Python.
pub(super) fn spec(
    script: &Path,
    function: &str,
    fields: &Fields,
    files: &[String],
    mode: &'static str,
) -> Result<Spec, OptionError> {
    check_file("script", script)?;
    for entry in files {
        entry.trim_end_matches('/').split('/').try_for_each(|name| check_name("files", name))?;
        check_shipped(&ShippedFile::beside(script, entry))?;
    }
    if function.is_empty() || !function.chars().all(|letter| letter.is_alphanumeric() || letter == '_') {
        return Err(OptionError::new("function", "write only the name of the function or class"));
    }
    if fields.is_empty() {
        return Err(OptionError::new("fields", "list the columns that the function returns, such as { n = \"int\" }"));
    }
    Ok(Spec {
        script: script.to_owned(),
        files: files.to_vec(),
        function: function.to_owned(),
        mode,
        input: Vec::new(),
        output: plain_columns(fields)?,
        is_sql: false,
        is_keyed: false,
        allows_classes: false,
        timeout: check_timeout(None)?,
        retry_for: DEFAULT_RETRY_FOR,
        concurrency: DEFAULT_CONCURRENCY,
        batch_size: DEFAULT_BATCH_SIZE,
    })
}

/// Checks and applies the options that bolts and SQL functions share.
pub(super) fn set_call_limits(
    spec: &mut Spec,
    timeout: Option<Duration>,
    retry_for: Option<Duration>,
    concurrency: Option<usize>,
) -> Result<(), OptionError> {
    spec.timeout = check_timeout(timeout)?;
    spec.retry_for = retry_for.unwrap_or(DEFAULT_RETRY_FOR);
    spec.concurrency = concurrency.unwrap_or(DEFAULT_CONCURRENCY);
    if !(1..=MAX_CONCURRENCY).contains(&spec.concurrency) {
        return Err(OptionError::new("concurrency", format!("`concurrency` must be from 1 to {MAX_CONCURRENCY}")));
    }
    Ok(())
}

impl OperatorOptions for PythonOptions {
    const TYPE: &'static str = "python";

    fn plan(&self, input: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
        let (require, key, schema) = (OperatorError::require, input.key(&self.key)?, input.schema);
        let spec =
            spec(&self.script, &self.function, &self.fields, &self.files, if self.batch { "columns" } else { "rows" });
        let mut spec = spec.map_err(|error| OperatorError::new(error.key, error.message))?;
        let (batch_size, is_keyed) = (self.batch_size.unwrap_or(DEFAULT_BATCH_SIZE), !key.is_empty());
        require((1..=MAX_BATCH_SIZE).contains(&batch_size), "batch_size", "`batch_size` must be from 1 to 65536")?;
        require(!(self.batch && is_keyed), "key", "a batch function has no state; remove `key` or `batch`")?;
        require(self.ttl.is_none() || is_keyed, "ttl", "`ttl` applies to state; set `key`, or remove it")?;
        require(self.ttl != Some(Duration::ZERO), "ttl", "`ttl` must be greater than zero")?;
        require(!self.pickle || is_keyed, "pickle", "`pickle` applies to state; set `key`, or remove it")?;
        let has_weight = schema.columns.last().is_some_and(|column| column.name == squall_operators::WEIGHT);
        require(!self.changes || has_weight, "changes", "the input only appends rows; remove `changes`")?;
        set_call_limits(&mut spec, self.timeout, self.retry_for, self.concurrency)
            .map_err(|error| OperatorError::new(error.key, error.message))?;
        spec.batch_size = batch_size;
        (spec.input, spec.is_keyed, spec.allows_classes) = (schema.columns.clone(), is_keyed, self.pickle);

        let output = output_schema(schema, spec.output.clone());
        let plan = Arc::new(Plan {
            spec: Arc::new(spec),
            key: key.clone(),
            key_columns: key.iter().map(|column| schema.columns[*column].clone()).collect(),
            domain: if schema.event_time.is_some() { TimeDomain::Event } else { TimeDomain::Processing },
            ttl: self.ttl,
            pool: SharedPool::default(),
        });
        // The script can change freely, but keys of other types would not find their state.
        let key_types: Vec<_> = key.iter().map(|column| schema.columns[*column].data_type.name()).collect();
        let state_version =
            is_keyed.then(|| squall_sql::physical::layout_version(&format!("python {}", key_types.join(" "))));
        let make = move |on_error| PythonBolt::new(Arc::clone(&plan), on_error);
        Ok(Operator::blocking(input, key, output, state_version, make).dividing_batches())
    }
}

impl SourceConnector for PythonSourceOptions {
    const TYPE: &'static str = "python";

    fn facts(&self) -> SourceFacts {
        SourceFacts::new(History::Rewinds)
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        self.spec().map(|spec| spec.output).map_err(|error| vec![error])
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

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        _: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        let spec = Arc::new(self.spec()?);
        // Opening the source waits for Python to load the script.
        Ok(topology.source(id, settings, move || PythonSource::new(Arc::clone(&spec))).blocking())
    }
}
