//! Loads a model with tract, and runs it on batches.

use std::fs::File;
use std::io::Read;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use squall::{Column, DataType, Value};
use tract_onnx::prelude::{
    Datum, DatumType, Framework, InferenceFact, InferenceModelExt, IntoRunnable, TDim, TValue, TVec, Tensor,
    TractError, TractResult, TypedRunnableModel, tvec,
};

use super::translate::{self, Classes};
use super::{OnnxOptions, graph, missing, trees};
use crate::operator::OperatorError;

const MAX_MODEL_BYTES: u64 = 256 << 20;
/// The number of rows in the trial run. Few outputs have a first dimension of this size by coincidence.
const TRIAL_ROWS: usize = 7;

/// A compiled model, and the outputs to read from it.
pub(super) struct Model {
    plan: Arc<TypedRunnableModel>,
    input: graph::Input,
    features: usize,
    /// For each feature, whether the model replaces NaN with a value.
    imputed: Vec<bool>,
    outputs: Vec<Output>,
}

/// The source of an added column.
struct Output {
    column: Column,
    /// The position among the model's outputs.
    tensor: usize,
    /// The position among that output's values for one row.
    index: usize,
    /// The number of those values.
    width: usize,
}

impl Model {
    /// Loads the model, and checks it against the options with a trial run.
    pub fn load(options: &OnnxOptions) -> Result<Self, OperatorError> {
        let bytes = read(&options.model).map_err(|message| OperatorError::new("model", message))?;
        // tract panics on some damaged models.
        catch_unwind(AssertUnwindSafe(|| Self::compile(&bytes, options)))
            .unwrap_or_else(|_| Err(OperatorError::new("model", "the model is damaged; export it again")))
    }

    fn compile(mut bytes: &[u8], options: &OnnxOptions) -> Result<Self, OperatorError> {
        let invalid = |message: String| OperatorError::new("model", message);
        let unusable = |error: TractError| invalid(format!("cannot run the model: {}", describe(&error)));
        // The declared types and shapes of inner values may name the batch size differently.
        let onnx = tract_onnx::onnx().with_ignore_value_info(true).with_ignore_output_types(true);
        let mut proto = onnx.proto_model_for_read(&mut bytes).unwrap_or_default();
        let Some(graph) = &mut proto.graph else {
            return Err(invalid("the file is not an ONNX model; export it with a tool such as skl2onnx".to_owned()));
        };
        graph::check_support(graph, &onnx, &translate::OPERATORS).map_err(invalid)?;
        let (input, features) = (graph::input(graph).map_err(invalid)?, options.features.len());
        if let Some(width) = input.width.filter(|width| *width != features) {
            let message = format!("the model takes {width} features, but `features` lists {features}");
            return Err(OperatorError::new("features", message));
        }

        let imputed = missing::imputed_features(graph, &input.name, features);
        let classes = translate::translate(graph).map_err(invalid)?;
        graph::expand_binary_trees(graph);
        graph::number_text_labels(graph);
        let names: Vec<String> = graph.output.iter().map(|output| output.name.clone()).collect();

        let optimize = || -> TractResult<Arc<TypedRunnableModel>> {
            let model = onnx.model_for_proto_model(&proto)?;
            let rows = if input.is_single_row { TDim::from(1) } else { TDim::from(model.sym("squall_rows")) };
            let fact = InferenceFact::dt_shape(datum_type(&input), [rows, TDim::from(features)]);
            let mut model = model.with_input_fact(0, fact)?.into_typed()?;
            trees::replace(&mut model);
            model.into_optimized()?.into_runnable()
        };
        let plan = optimize().map_err(unusable)?;
        let mut model = Self { plan, input, features, imputed, outputs: Vec::new() };
        let rows = model.max_rows().min(TRIAL_ROWS);
        let tensors = model.evaluate(&vec![0.0; rows * features]).map_err(unusable)?;
        for (column, output) in &options.outputs {
            let selected = locate(output, &classes).and_then(|place| select(column, place, &names, &tensors, rows));
            model.outputs.push(selected.map_err(|message| OperatorError::new(format!("outputs.{column}"), message))?);
        }
        Ok(model)
    }

    /// Returns the added columns.
    pub fn columns(&self) -> impl Iterator<Item = Column> {
        self.outputs.iter().map(|output| output.column.clone())
    }

    /// Returns the most rows that the model takes at once.
    pub fn max_rows(&self) -> usize {
        if self.input.is_single_row { 1 } else { usize::MAX }
    }

    /// Returns `true` if `value` is finite in the type of the model's input.
    pub fn accepts(&self, value: f64) -> bool {
        self.input.is_double || (value as f32).is_finite()
    }

    /// Returns `true` if the model takes NaN as a missing value of the feature at this position.
    pub fn imputes(&self, feature: usize) -> bool {
        self.imputed[feature]
    }

    /// Scores the rows in `features`, and returns the values of each added column.
    pub fn run(&self, features: &[f64]) -> Result<Vec<Vec<Value>>, String> {
        let rows = features.len() / self.features;
        let columns: TractResult<_> = self
            .evaluate(features)
            .and_then(|tensors| self.outputs.iter().map(|it| it.read(&tensors[it.tensor], rows)).collect());
        columns.map_err(|error| format!("the model failed: {}", describe(&error)))
    }

    fn evaluate(&self, features: &[f64]) -> TractResult<TVec<TValue>> {
        let shape = [features.len() / self.features, self.features];
        let tensor = if self.input.is_double {
            Tensor::from_shape(&shape, features)?
        } else {
            Tensor::from_shape(&shape, &features.iter().map(|value| *value as f32).collect::<Vec<_>>())?
        };
        // Some kernels panic on a value that is out of range, such as an index. That must only reject its row.
        catch_unwind(AssertUnwindSafe(|| self.plan.run(tvec![tensor.into()])))
            .unwrap_or_else(|_| Err(TractError::msg("an operator cannot handle these values")))
    }
}

impl Output {
    fn read(&self, tensor: &Tensor, rows: usize) -> TractResult<Vec<Value>> {
        if tensor.len() != rows * self.width {
            return Err(TractError::msg("the size of an output depends on the values of the features"));
        }
        match self.column.data_type {
            DataType::Float => self.values(tensor, |it: &f64| it.is_finite().then_some(*it).into()),
            DataType::Int => self.values(tensor, |it: &i64| Value::Int(*it)),
            DataType::Bool => self.values(tensor, |it: &bool| Value::Bool(*it)),
            _ => self.values(tensor, |it: &String| it.as_str().into()),
        }
    }

    fn values<T: Datum>(&self, tensor: &Tensor, convert: impl Fn(&T) -> Value) -> TractResult<Vec<Value>> {
        let tensor = tensor.cast_to::<T>()?;
        let plain = tensor.try_as_plain_ram()?;
        Ok(plain.as_slice::<T>()?.iter().skip(self.index).step_by(self.width).map(convert).collect())
    }
}

fn datum_type(input: &graph::Input) -> DatumType {
    if input.is_double { DatumType::F64 } else { DatumType::F32 }
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(MAX_MODEL_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    if bytes.len() as u64 > MAX_MODEL_BYTES {
        return Err(format!("{} is larger than {} MiB; use a smaller model", path.display(), MAX_MODEL_BYTES >> 20));
    }
    Ok(bytes)
}

/// Returns tract's chain of causes, shortened, because it can quote whole tensors.
fn describe(error: &TractError) -> String {
    let causes = error.chain().map(|cause| cause.to_string().chars().take(200).collect::<String>());
    causes.collect::<Vec<_>>().join(": ")
}

/// Splits `output` into the name of a tensor and a position in its rows.
///
/// It is written as `name` or `name[index]`. A map is indexed by class, as in onnxruntime, and not by position.
fn locate<'a>(output: &'a str, classes: &'a Classes) -> Result<(&'a str, Option<usize>), String> {
    /// An error lists at most this many classes.
    const LISTED: usize = 20;

    for (name, labels) in classes {
        let Some(rest) = output.strip_prefix(name).filter(|rest| rest.is_empty() || rest.starts_with('[')) else {
            continue;
        };

        let class = rest.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        if let Some(index) = labels.iter().position(|label| Some(label.as_str()) == class) {
            return Ok((name, Some(index)));
        }

        let choices = Vec::from_iter(labels.iter().take(LISTED).map(|label| format!("{name}[{label}]"))).join(", ");
        let more = if labels.len() > LISTED { " and so on" } else { "" };
        return Err(format!("the output {name:?} has a value for each class; choose from {choices}{more}"));
    }

    let indexed = output.strip_suffix(']').and_then(|it| it.rsplit_once('['));
    let indexed = indexed.and_then(|(name, index)| Some((name, Some(index.parse::<usize>().ok()?))));
    Ok(indexed.unwrap_or((output, None)))
}

/// Finds a place from [`locate`] in the results of a trial run with `rows` rows.
fn select(
    column: &str,
    (name, index): (&str, Option<usize>),
    names: &[String],
    tensors: &[TValue],
    rows: usize,
) -> Result<Output, String> {
    let Some((position, tensor)) = names.iter().position(|it| it == name).and_then(|at| Some((at, tensors.get(at)?)))
    else {
        return Err(format!("the model has no output {name:?}; its outputs are {names:?}"));
    };
    if tensor.shape().first() != Some(&rows) || tensor.len() == 0 {
        return Err(format!("the output {name:?} does not have values for each row; choose another output"));
    }
    let width = tensor.len() / rows;
    if index.map_or(width > 1, |index| index >= width) {
        let last = width - 1;
        return Err(format!("the output {name:?} has the shape [N, {width}]; choose from {name}[0] to {name}[{last}]"));
    }
    let data_type = match tensor.datum_type() {
        DatumType::Bool => DataType::Bool,
        DatumType::String => DataType::Text,
        other if other.is_float() => DataType::Float,
        _ => DataType::Int,
    };
    Ok(Output { column: Column::new(column, data_type), tensor: position, index: index.unwrap_or(0), width })
}
