//! The options of shell bolts and spouts in a pipeline.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use squall::{Column, Rewind, SourceSettings, SpoutDeclarer, TopologyBuilder};
use squall_connectors::facts::{History, SourceFacts};
use squall_connectors::registry::{OptionError, SourceConnector};
use squall_formats::{Fields, Pushdown};
use squall_operators::{Operator, OperatorError, OperatorInput, OperatorOptions};
use squall_types::cluster::Attachments;

use super::bolt::{POLL, ShellBolt};
use super::component::{Component, REPLAYS_SETTING, StreamSpec};
use super::source::ShellSource;
use crate::checks::{check_shipped, check_timeout, output_schema, plain_columns};
use crate::folders::ShippedFile;

/// Runs a bolt that is written for Storm's multilang protocol.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ShellOptions {
    /// The program and its arguments, such as `["python3", "split.py"]`. No shell interprets them.
    pub command: Vec<String>,
    /// The name and type of each value that the bolt emits, in order. Leave it out if the bolt emits nothing.
    #[serde(default)]
    pub fields: Fields,
    /// Rows with the same values in these columns go to the same process, as with Storm's fields grouping.
    #[serde(default)]
    pub key: Vec<String>,
    /// The interval of tick tuples. By default, there are none.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub tick: Option<Duration>,
    /// The paths of other files and folders that the program needs, such as modules.
    #[serde(default)]
    pub files: Vec<PathBuf>,
    /// The settings that the program gets as Storm's configuration.
    #[serde(default)]
    pub config: BTreeMap<String, serde_json::Value>,
    /// A process that owes an answer and is silent for this long is restarted. Defaults to `"30s"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub timeout: Option<Duration>,
}

/// Runs a spout that is written for Storm's multilang protocol.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ShellSourceOptions {
    /// The program and its arguments, such as `["python3", "sentences.py"]`. No shell interprets them.
    #[schemars(extend("x-role" = "shape"))]
    pub command: Vec<String>,
    /// The name and type of each value that the spout emits, in order.
    #[schemars(extend("x-role" = "shape"))]
    pub fields: Fields,
    /// The paths of other files and folders that the program needs, such as modules.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub files: Vec<PathBuf>,
    /// The settings that the program gets as Storm's configuration.
    #[serde(default)]
    #[schemars(extend("x-role" = "shape"))]
    pub config: BTreeMap<String, serde_json::Value>,
    /// A process that owes an answer and is silent for this long is restarted. Defaults to `"30s"`.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    #[schemars(extend("x-role" = "tuning"))]
    pub timeout: Option<Duration>,
    /// Whether to send further commands before the last one is answered. This is faster, but breaks an asynchronous spout.
    #[serde(default)]
    #[schemars(extend("x-role" = "tuning"))]
    pub pipelined: bool,
}

/// Returns `true` if the argument at `index` of a command names a file in `folder` that a cluster needs a copy of.
///
/// The program itself is shipped only if it is a script. An interpreter would not work outside its installation.
pub fn is_shipped_argument(folder: &Path, index: usize, argument: &str) -> bool {
    let (path, mut start) = (folder.join(argument), [0; 2]);
    let has_plain_name = path.file_name().and_then(|name| name.to_str()).is_some_and(Attachments::is_valid_name);
    let mut is_script = || {
        let read = std::fs::File::open(&path).and_then(|mut file| file.read_exact(&mut start));
        argument.contains('/') && read.is_ok() && start == *b"#!"
    };
    Path::new(argument).is_relative() && has_plain_name && path.is_file() && (index > 0 || is_script())
}

/// Checks the options that bolts and spouts share. It runs nothing.
fn component(
    command: &[String],
    fields: &Fields,
    files: &[PathBuf],
    config: &BTreeMap<String, serde_json::Value>,
    timeout: Option<Duration>,
) -> Result<Component, OptionError> {
    if command.first().is_none_or(String::is_empty) {
        return Err(OptionError::new("command", "give the program and its arguments, such as [\"python3\", \"a.py\"]"));
    }
    if command.len() == 1 && command[0].contains(' ') && !Path::new(&command[0]).exists() {
        return Err(OptionError::new("command", "give each argument separately, such as [\"python3\", \"a.py\"]"));
    }
    files.iter().try_for_each(|path| check_shipped(&ShippedFile::new(path)))?;
    let mut component = Component::new(command.to_vec());
    component.timeout = check_timeout(timeout)?;
    component.streams.push(StreamSpec {
        name: "default".to_owned(),
        columns: plain_columns(fields)?,
        is_direct: false,
    });
    (component.files, component.config) = (files.to_vec(), config.clone());
    Ok(component)
}

impl OperatorOptions for ShellOptions {
    const TYPE: &'static str = "shell";

    fn plan(&self, input: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
        let key = input.key(&self.key)?;
        let component = component(&self.command, &self.fields, &self.files, &self.config, self.timeout);
        let mut component = component.map_err(|error| OperatorError::new(error.key, error.message))?;
        OperatorError::require(self.tick.is_none_or(|it| it >= POLL), "tick", "`tick` must be at least 50ms")?;
        let is_short = component.timeout.max(self.tick.unwrap_or_default()) <= Duration::from_secs(86_400);
        OperatorError::require(is_short, "tick", "`tick` and `timeout` can be at most 24h")?;
        (component.tick, component.input) = (self.tick, input.schema.columns.clone());
        let output = output_schema(input.schema, self.fields.columns());
        component.has_event_time = output.event_time.is_some();
        let holds = component.ack_timeout();
        let make =
            move |on_error| ShellBolt::new(Arc::new(Component { on_error: Some(on_error), ..component.clone() }));
        Ok(Operator::blocking(input, key, output, None, make).with_tick(POLL).holding_rows_for(holds))
    }
}

impl ShellSourceOptions {
    fn component(&self) -> Result<Component, OptionError> {
        if self.fields.is_empty() {
            return Err(OptionError::new(
                "fields",
                "list the values that the spout emits, such as { word = \"text\" }",
            ));
        }
        let component = component(&self.command, &self.fields, &self.files, &self.config, self.timeout)?;
        Ok(Component { is_pipelined: self.pipelined, ..component })
    }
}

impl SourceConnector for ShellSourceOptions {
    const TYPE: &'static str = "shell";

    fn facts(&self) -> SourceFacts {
        SourceFacts::new(History::Acked)
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        self.component().map(|_| self.fields.columns()).map_err(|error| vec![error])
    }

    fn is_bounded(&self) -> bool {
        false
    }

    fn is_replayable(&self) -> bool {
        true
    }

    fn is_acked(&self) -> bool {
        true
    }

    // Most spouts would emit the same tuples in each task.
    fn is_single_task(&self) -> bool {
        true
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        mut settings: SourceSettings,
        _: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        let component = Arc::new(self.component()?);
        settings.rewind = Rewind::Acked;
        let replays = settings.replay;
        // Opening the source waits for the process to start.
        let spout = topology.source(id, settings, move || ShellSource::new(Arc::clone(&component))).blocking();
        Ok(if replays { spout.config(REPLAYS_SETTING, true) } else { spout })
    }
}
