//! Replaces the operators of scikit-learn's exports that tract lacks with ones that it has.
//!
//! Each replacement computes in the same order and precision as onnxruntime. A tree after a scaler compares its results
//! with thresholds, so a difference in the last bit could select another leaf.

use std::collections::BTreeMap;

use tract_onnx::pb::attribute_proto::AttributeType;
use tract_onnx::pb::tensor_proto::DataType;
use tract_onnx::pb::{AttributeProto, GraphProto, NodeProto, TensorProto};

use super::graph::{TREES, attribute, empty};

/// The operators that [`translate`] replaces.
pub(super) const OPERATORS: [&str; 4] = ["Imputer", "Scaler", "TreeEnsembleRegressor", "ZipMap"];

const MAX_TARGETS: i64 = 4_096;
/// tract treats a classifier with fewer than three classes as a binary one, so a regressor gets this many unused ones.
const SPARE_CLASSES: i64 = 2;

/// The class of each column of an output, by the name of the output.
pub(super) type Classes = BTreeMap<String, Vec<String>>;

/// Replaces the [`OPERATORS`] in a graph. Each output that was a map becomes a matrix, whose classes are returned.
pub(super) fn translate(graph: &mut GraphProto) -> Result<Classes, String> {
    let mut classes = Classes::new();

    for node in std::mem::take(&mut graph.node) {
        if !OPERATORS.contains(&node.op_type.as_str()) {
            graph.node.push(node);
            continue;
        }

        let unusable = |cause: &str| format!("the model's {:?} {cause}", node.op_type);
        let ([input], [output]) = (node.input.as_slice(), node.output.as_slice()) else {
            return Err(unusable("does not have one input and one output; export the model again"));
        };

        let mut steps = Steps { graph, output };
        let result = match node.op_type.as_str() {
            "Imputer" => imputer(&node, input, &mut steps),
            "Scaler" => scaler(&node, input, &mut steps),
            "TreeEnsembleRegressor" => regressor(&node, input, &mut steps),
            _ => {
                classes.insert(output.clone(), class_labels(&node));
                Ok(input.clone())
            }
        };
        steps.finish(&result.map_err(unusable)?);
    }
    Ok(classes)
}

/// Adds the nodes and constants that replace one node. Each method returns the name of the new value.
struct Steps<'a> {
    graph: &'a mut GraphProto,
    /// The output of the replaced node.
    output: &'a str,
}

impl Steps<'_> {
    fn new_name(&self) -> String {
        format!("{}.squall_{}", self.output, self.graph.node.len() + self.graph.initializer.len())
    }

    fn node(&mut self, operator: &str, inputs: &[&str], attribute: Vec<AttributeProto>) -> String {
        let name = self.new_name();
        self.graph.node.push(NodeProto {
            op_type: operator.to_owned(),
            name: name.clone(),
            input: inputs.iter().map(|input| (*input).to_owned()).collect(),
            output: vec![name.clone()],
            attribute,
            ..NodeProto::default()
        });
        name
    }

    fn vector(&mut self, data_type: DataType, length: usize, data: TensorProto) -> String {
        let name = self.new_name();
        let dims = vec![length as i64];
        self.graph.initializer.push(TensorProto { name: name.clone(), dims, data_type: data_type as i32, ..data });
        name
    }

    fn floats(&mut self, values: &[f32]) -> String {
        let data = TensorProto { float_data: values.to_vec(), ..TensorProto::default() };
        self.vector(DataType::Float, values.len(), data)
    }

    /// Adds constants with the type of the value `like`.
    fn floats_like(&mut self, values: &[f32], like: &str) -> String {
        let floats = self.floats(values);
        self.node("CastLike", &[&floats, like], Vec::new())
    }

    /// Makes `result` the output of the replaced node.
    fn finish(mut self, result: &str) {
        self.node("Identity", &[result], Vec::new());
        if let Some(node) = self.graph.node.last_mut() {
            node.output = vec![self.output.to_owned()];
        }
    }
}

fn int(name: &str, i: i64) -> AttributeProto {
    AttributeProto { i, ..empty(name, AttributeType::Int) }
}

fn floats<'a>(node: &'a NodeProto, name: &str) -> &'a [f32] {
    attribute(node, name).map_or(&[], |it| &it.floats)
}

/// Returns the value that an `Imputer` replaces.
pub(super) fn replaced_value(imputer: &NodeProto) -> f32 {
    attribute(imputer, "replaced_value_float").map_or(0.0, |it| it.f)
}

fn imputer(node: &NodeProto, input: &str, steps: &mut Steps<'_>) -> Result<String, &'static str> {
    let imputed = floats(node, "imputed_value_floats");
    if imputed.is_empty() {
        return Err("has no floats to impute; export the model with an input of floats");
    }

    let replaced = replaced_value(node);
    let is_missing = if replaced.is_nan() {
        steps.node("IsNaN", &[input], Vec::new())
    } else {
        let replaced = steps.floats_like(&[replaced], input);
        steps.node("Equal", &[input, &replaced], Vec::new())
    };

    let imputed = steps.floats_like(imputed, input);
    Ok(steps.node("Where", &[&is_missing, &imputed, input], Vec::new()))
}

fn scaler(node: &NodeProto, input: &str, steps: &mut Steps<'_>) -> Result<String, &'static str> {
    let offset = floats(node, "offset");
    let scale = floats(node, "scale");
    if scale.is_empty() || scale.len() != offset.len() {
        return Err("does not have an offset for each scale; export the model again");
    }

    let offset = steps.floats_like(offset, input);
    let scale = steps.floats_like(scale, input);
    let centred = steps.node("Sub", &[input, &offset], Vec::new());
    let scaled = steps.node("Mul", &[&centred, &scale], Vec::new());

    // The operator's output has floats, even if its input has doubles.
    Ok(steps.node("Cast", &[&scaled], vec![int("to", DataType::Float as i64)]))
}

/// Evaluates a tree regressor as a classifier that has a class for each target, and whose raw scores are the predictions.
fn regressor(node: &NodeProto, input: &str, steps: &mut Steps<'_>) -> Result<String, &'static str> {
    let targets = check_regressor(node)?;
    let classes = targets + SPARE_CLASSES;

    let mut attributes = Vec::new();
    for it in &node.attribute {
        if let Some(suffix) = it.name.strip_prefix("target_") {
            attributes.push(AttributeProto { name: format!("class_{suffix}"), ..it.clone() });
        } else if it.name.starts_with("nodes_") {
            attributes.push(it.clone());
        }
    }

    let mut base = floats(node, "base_values").to_vec();
    base.resize(classes as usize, 0.0);
    attributes.push(AttributeProto { floats: base, ..empty("base_values", AttributeType::Floats) });
    attributes
        .push(AttributeProto { ints: (0..classes).collect(), ..empty("classlabels_int64s", AttributeType::Ints) });

    let label = steps.node(TREES, &[input], attributes);
    let scores = format!("{label}.scores");
    if let Some(classifier) = steps.graph.node.last_mut() {
        classifier.output.push(scores.clone());
    }

    let used = TensorProto { int64_data: (0..targets).collect(), ..TensorProto::default() };
    let used = steps.vector(DataType::Int64, targets as usize, used);
    Ok(steps.node("Gather", &[&scores, &used], vec![int("axis", 1)]))
}

/// Returns the number of targets, or the reason why a classifier would give other results.
fn check_regressor(node: &NodeProto) -> Result<i64, &'static str> {
    let has_default = |name: &str, default: &[u8]| attribute(node, name).is_none_or(|it| it.s == default);
    if !has_default("aggregate_function", b"SUM") || !has_default("post_transform", b"NONE") {
        return Err("does not predict the plain sum of its trees; choose another kind of model");
    }
    if node.attribute.iter().any(|it| it.name.ends_with("_as_tensor")) {
        return Err("stores doubles; export the model with an input of floats");
    }

    let targets = attribute(node, "n_targets").map_or(0, |it| it.i);
    if !(1..=MAX_TARGETS).contains(&targets) {
        return Err("must have 1 to 4096 targets; train a model with fewer");
    }

    let mut ids = attribute(node, "target_ids").into_iter().flat_map(|it| &it.ints);
    let has_base_values = [0, targets as usize].contains(&floats(node, "base_values").len());
    if !has_base_values || !ids.all(|id| (0..targets).contains(id)) {
        return Err("has values for other targets than it declares; export the model again");
    }
    Ok(targets)
}

/// Returns the keys of a `ZipMap`, in the order of its input's columns.
fn class_labels(node: &NodeProto) -> Vec<String> {
    let mut labels = Vec::new();
    for it in node.attribute.iter().filter(|it| it.name.starts_with("classlabels_")) {
        labels.extend(it.ints.iter().map(i64::to_string));
        labels.extend(it.strings.iter().map(|label| String::from_utf8_lossy(label).into_owned()));
    }
    labels
}
