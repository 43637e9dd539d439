//! Python functions that SQL can call.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Result, Value};
use squall_connectors::registry::OptionError;
use squall_formats::{FieldType, Fields};
use squall_operators::{BatchCaller, BatchFunction};

use super::batch::{Crashes, Reply};
use super::child::{Spec, malformed};
use super::marshal::Writer;
use super::options::spec;
use super::pool::{Client, SharedPool};
use crate::checks::check_timeout;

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
    /// The names of other files in the script's folder that it needs, such as modules and models.
    #[serde(default)]
    pub files: Vec<String>,
    /// A process that spends this long on one call is restarted. Defaults to `"30s"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub timeout: Option<Duration>,
}

impl PythonFunctionOptions {
    /// Creates the options of a function that is called for each row.
    pub fn new(script: impl Into<PathBuf>, args: Vec<FieldType>, returns: FieldType) -> Self {
        Self { script: script.into(), function: None, args, returns, batch: false, files: Vec::new(), timeout: None }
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
        (spec.input, spec.is_sql, spec.timeout) = (args.columns(), true, check_timeout(self.timeout)?);
        let (types, result) = (Vec::from_iter(spec.input.iter().map(|it| it.data_type)), spec.output[0].data_type);
        let (spec, pool, id) = (Arc::new(spec), SharedPool::default(), format!("function.{name}"));
        Ok(BatchFunction::new(name, &types, result, move |context| {
            Ok(Caller { client: pool.open(&id, &spec, context)?, spec: Arc::clone(&spec) })
        }))
    }
}

struct Caller {
    client: Client,
    spec: Arc<Spec>,
}

impl Caller {
    /// Encodes rows as a bolt without state does.
    fn request(&self, rows: &[Vec<Value>]) -> Vec<u8> {
        let mut message = Writer::default();
        message.list(5);
        message.list(rows.len());
        rows.iter().for_each(|row| message.row(&self.spec.input, row));
        for _ in 0..2 {
            message.list(0);
        }
        for _ in 0..2 {
            message.value(&Value::Null);
        }
        message.bytes
    }
}

impl BatchCaller for Caller {
    fn call(&mut self, rows: &[Vec<Value>]) -> Result<Vec<Result<Value, String>>> {
        let (mut outcomes, mut crashes) = (Vec::with_capacity(rows.len()), Crashes::default());
        while outcomes.len() < rows.len() {
            let batch = &rows[outcomes.len()..][..crashes.next_size(rows.len() - outcomes.len())];
            let items = self.client.call(&self.request(batch))?;
            let error = match items.as_deref().map(|items| Reply::parse(items, batch.len(), 0, 1)) {
                Ok(Some(reply)) => {
                    let value = |values: &[Value]| values.first().cloned().unwrap_or_default();
                    outcomes.extend(reply.rows.into_iter().map(|row| row.map(value).map_err(str::to_owned)));
                    crashes.succeeded();
                    continue;
                }
                Ok(None) => malformed().to_string(),
                Err(error) => error.clone(),
            };
            self.client.report_restart(&error);
            if crashes.failed(batch.len()) {
                outcomes.push(Err(format!("each time that it got these arguments, {error}")));
            }
        }
        Ok(outcomes)
    }
}
