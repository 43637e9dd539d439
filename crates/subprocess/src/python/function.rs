//! Python functions that SQL can call.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, Result, Value};
use squall_connectors::registry::OptionError;
use squall_formats::{FieldType, Fields};
use squall_operators::{BatchCaller, BatchFunction};

use super::batch::{Outcome, Parts, Request};
use super::child::Spec;
use super::dispatch::{Batch, Dispatcher};
use super::options::{set_call_limits, spec};
use super::pool::SharedPool;

const MAX_ARGS: usize = 64;

/// A Python function that queries can call.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PythonFunctionOptions {
    /// The path of the Python file.
    pub script: PathBuf,
    /// The name of a function in the script, or of a class with `__call__`. Defaults to the name in SQL.
    #[serde(default)]
    pub function: Option<String>,
    /// The types of the arguments, such as `["text", "int"]`.
    pub args: Vec<FieldType>,
    /// The type of the result.
    pub returns: FieldType,
    /// Whether the function takes a list for each argument, and returns a list of results.
    #[serde(default)]
    pub batch: bool,
    /// The files and folders that the script needs, such as modules and models. Paths are relative to its folder.
    #[serde(default)]
    pub files: Vec<String>,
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
}

impl PythonFunctionOptions {
    /// Creates the options of a function that is called for each row.
    pub fn new(script: impl Into<PathBuf>, args: Vec<FieldType>, returns: FieldType) -> Self {
        Self {
            script: script.into(),
            function: None,
            args,
            returns,
            batch: false,
            files: Vec::new(),
            timeout: None,
            retry_for: None,
            concurrency: None,
        }
    }

    /// Checks the options, and returns the function under its SQL name. This runs no Python.
    ///
    /// # Errors
    /// Fails if an option is invalid, or a file is missing.
    pub fn build(&self, name: &str) -> std::result::Result<BatchFunction, OptionError> {
        if !(1..=MAX_ARGS).contains(&self.args.len()) {
            return Err(OptionError::new("args", format!("list the types of 1 to {MAX_ARGS} arguments")));
        }
        let (function, mode) = (self.function.as_deref().unwrap_or(name), if self.batch { "columns" } else { "rows" });
        let mut spec = spec(&self.script, function, &Fields::new().with("result", self.returns), &self.files, mode)?;
        let args = self.args.iter().zip(1..).fold(Fields::new(), |all, (arg, n)| all.with(format!("arg{n}"), *arg));
        spec.input = args.columns();
        spec.is_sql = true;
        set_call_limits(&mut spec, self.timeout, self.retry_for, self.concurrency)?;
        let (types, result) = (Vec::from_iter(spec.input.iter().map(|it| it.data_type)), spec.output[0].data_type);
        let (spec, pool, id) = (Arc::new(spec), SharedPool::default(), format!("function.{name}"));
        let function = BatchFunction::new(name, &types, result, move |context| {
            Ok(Caller { dispatcher: Dispatcher::open(&pool, &id, &spec, context)?, spec: Arc::clone(&spec) })
        });
        Ok(function.dividing_batches())
    }
}

struct Caller {
    dispatcher: Dispatcher,
    spec: Arc<Spec>,
}

/// The arguments of several calls.
struct Arguments<'a> {
    columns: &'a [Column],
    rows: &'a [Vec<Value>],
}

impl Batch for Arguments<'_> {
    fn len(&self) -> usize {
        self.rows.len()
    }

    fn request(&mut self, positions: &[usize], holds: bool) -> Result<Request> {
        let mut parts = Parts { rows: positions.len(), ..Parts::default() };
        positions.iter().for_each(|position| parts.values.row(self.columns, &self.rows[*position]));
        Ok(Request::new(parts, holds))
    }
}

impl BatchCaller for Caller {
    fn call(&mut self, rows: &[Vec<Value>]) -> Result<Vec<Result<Value, String>>> {
        let outcomes = self.dispatcher.run(&mut Arguments { columns: &self.spec.input, rows })?;
        let result = |outcome| match outcome {
            Outcome::Output(values, range) => Ok(values[range].first().cloned().unwrap_or_default()),
            Outcome::Rejected(reason) => Err(reason),
        };
        Ok(outcomes.into_iter().map(result).collect())
    }

    fn rows_at_once(&self) -> usize {
        self.dispatcher.rows_at_once()
    }
}
