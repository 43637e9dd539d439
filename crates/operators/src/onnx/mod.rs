//! The `onnx` bolt, which scores rows with a trained model.
//!
//! The options exist in every build, so that the schema of pipeline files does not depend on cargo features.

#[cfg(feature = "onnx")]
mod bolt;
#[cfg(feature = "onnx")]
mod graph;
#[cfg(feature = "onnx")]
mod missing;
#[cfg(feature = "onnx")]
mod model;
#[cfg(feature = "onnx")]
mod translate;
#[cfg(feature = "onnx")]
mod trees;

use std::collections::BTreeMap;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::operator::{Operator, OperatorError, OperatorInput, OperatorOptions};

/// Appends the outputs of an ONNX model to each row. It needs the cargo feature `onnx`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OnnxOptions {
    /// The path of the model, a file of at most 256 MiB.
    pub model: PathBuf,
    /// SQL expressions with numeric or boolean values, in the order of the model's input.
    pub features: Vec<String>,
    /// The columns to add, each with an output of the model, such as `{ risk = "probabilities[1]" }`.
    pub outputs: BTreeMap<String, String>,
    /// The most rows to score at once, from 1 to 4096. Defaults to 256.
    pub batch_size: Option<usize>,
}

impl OnnxOptions {
    /// Creates options with the default batch size. `outputs` has pairs of a column and an output of the model.
    pub fn new(
        model: impl Into<PathBuf>,
        features: impl IntoIterator<Item = impl Into<String>>,
        outputs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        Self {
            model: model.into(),
            features: features.into_iter().map(Into::into).collect(),
            outputs: outputs.into_iter().map(|(column, output)| (column.into(), output.into())).collect(),
            batch_size: None,
        }
    }
}

impl OperatorOptions for OnnxOptions {
    const TYPE: &'static str = "onnx";

    #[cfg(feature = "onnx")]
    fn plan(&self, input: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
        bolt::plan(self, input)
    }

    #[cfg(not(feature = "onnx"))]
    fn plan(&self, _: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
        let message = "this build has no ONNX support; use the tarball or the container image, or enable the cargo \
                       feature `onnx`, as in `cargo install --locked --path crates/cli --features onnx`";
        Err(OperatorError::new("type", message))
    }
}
