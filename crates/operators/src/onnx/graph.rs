//! Checks a model's graph, and works around the parts that tract refuses or evaluates wrongly.

use std::collections::BTreeSet;

use tract_onnx::Onnx;
use tract_onnx::pb::attribute_proto::AttributeType;
use tract_onnx::pb::tensor_proto::DataType;
use tract_onnx::pb::tensor_shape_proto::dimension;
use tract_onnx::pb::{AttributeProto, GraphProto, NodeProto, type_proto};

pub(super) const TREES: &str = "TreeEnsembleClassifier";

/// The input of a model: a matrix with a row for each record.
pub(super) struct Input {
    pub name: String,
    pub is_double: bool,
    /// Whether the model takes exactly one row, and not any number.
    pub is_single_row: bool,
    /// The number of features, if the model declares it.
    pub width: Option<usize>,
}

/// Returns the model's input, or the reason why the bolt cannot provide it.
pub(super) fn input(graph: &GraphProto) -> Result<Input, String> {
    // Older exporters also list the weights as inputs.
    let is_weight = |name: &str| graph.initializer.iter().any(|weight| weight.name == name);
    let inputs: Vec<_> = graph.input.iter().filter(|input| !is_weight(&input.name)).collect();
    let advice = "export it with one float or double input of shape [N, features]";
    let [input] = inputs.as_slice() else { return Err(format!("the model has {} inputs; {advice}", inputs.len())) };
    let tensor = input.r#type.as_ref().and_then(|it| it.value.as_ref()).map(|type_proto::Value::TensorType(it)| it);
    let is_float = |data_type: i32| data_type == DataType::Float as i32 || data_type == DataType::Double as i32;
    let Some(tensor) = tensor.filter(|tensor| is_float(tensor.elem_type)) else {
        return Err(format!("the model's input {:?} is not a tensor of floats; {advice}", input.name));
    };
    let size = |value: &Option<dimension::Value>| match value {
        Some(dimension::Value::DimValue(size)) => usize::try_from(*size).ok(),
        _ => None,
    };
    let shape = tensor.shape.as_ref().map_or(vec![None, None], |it| it.dim.iter().map(|it| size(&it.value)).collect());
    let &[rows @ (None | Some(1)), width] = shape.as_slice() else {
        let shape: Vec<_> = shape.iter().map(|size| size.map_or("N".to_owned(), |size| size.to_string())).collect();
        return Err(format!("the model's input has the shape [{}]; {advice}", shape.join(", ")));
    };
    let is_double = tensor.elem_type == DataType::Double as i32;
    Ok(Input { name: input.name.clone(), is_double, is_single_row: rows.is_some(), width })
}

/// Fails if the graph needs something that tract lacks, and that is not `translated`. The error lists every such operator.
pub(super) fn check_support(graph: &GraphProto, onnx: &Onnx, translated: &[&str]) -> Result<(), String> {
    if graph.initializer.iter().any(|weight| !weight.external_data.is_empty()) {
        return Err("the model keeps weights in other files; export it as one file".to_owned());
    }
    let operators: BTreeSet<&str> = graph.node.iter().map(|node| node.op_type.as_str()).collect();
    let missing =
        operators.into_iter().filter(|name| !onnx.op_register.0.contains_key(*name) && !translated.contains(name));
    let problems: Vec<_> = missing.map(|name| format!("{name:?} ({})", workaround(name))).collect();
    match problems.len() {
        0 => Ok(()),
        1 => Err(format!("the model uses the unsupported operator {}", problems[0])),
        _ => Err(format!("the model uses the unsupported operators {}", problems.join(" and "))),
    }
}

fn workaround(operator: &str) -> &'static str {
    match operator {
        "OneHotEncoder" | "LabelEncoder" => "remove that step, and encode the values in `features`",
        _ => "export the model without it, or choose another kind of model",
    }
}

pub(super) fn attribute<'a>(node: &'a NodeProto, name: &str) -> Option<&'a AttributeProto> {
    node.attribute.iter().find(|attribute| attribute.name == name)
}

pub(super) fn empty(name: &str, kind: AttributeType) -> AttributeProto {
    AttributeProto { name: name.to_owned(), r#type: kind as i32, ..AttributeProto::default() }
}

/// Makes classifiers with text labels predict a number, and adds a node that maps it to the label. tract refuses them
/// otherwise.
pub(super) fn number_text_labels(graph: &mut GraphProto) {
    for mut node in std::mem::take(&mut graph.node) {
        let mapper = label_mapper(&mut node);
        graph.node.push(node);
        graph.node.extend(mapper);
    }
}

fn label_mapper(node: &mut NodeProto) -> Option<NodeProto> {
    let key = match node.op_type.as_str() {
        TREES => "classlabels_int64s",
        "LinearClassifier" => "classlabels_ints",
        _ => return None,
    };
    let (labels, output) =
        (node.attribute.iter_mut().find(|it| it.name == "classlabels_strings")?, node.output.first_mut()?);
    let (ints, strings): (Vec<i64>, _) = ((0..).take(labels.strings.len()).collect(), labels.strings.clone());
    *labels = AttributeProto { ints: ints.clone(), ..empty(key, AttributeType::Ints) };
    let number = format!("{output}.squall_number");
    Some(NodeProto {
        op_type: "CategoryMapper".to_owned(),
        name: format!("{output}.squall_text"),
        input: vec![number.clone()],
        output: vec![std::mem::replace(output, number)],
        attribute: vec![
            AttributeProto { ints, ..empty("cats_int64s", AttributeType::Ints) },
            AttributeProto { strings, ..empty("cats_strings", AttributeType::Strings) },
            empty("default_string", AttributeType::String),
        ],
        ..NodeProto::default()
    })
}

/// Gives each two-class tree ensemble a score for both classes.
///
/// Exporters store only the second class's score, under the first class's id. tract derives the right probabilities
/// from that, but the wrong label.
pub(super) fn expand_binary_trees(graph: &mut GraphProto) {
    for node in graph.node.iter_mut().filter(|node| node.op_type == TREES && has_one_score(node)) {
        let is_raw = attribute(node, "post_transform").is_none_or(|it| it.s == b"NONE");
        let is_positive = attribute(node, "class_weights").is_some_and(|it| it.floats.iter().all(|it| *it >= 0.0));
        // The two scores add up to 1 if they are probabilities, and to 0 if they are margins.
        let total = if is_raw && is_positive { 1.0 } else { 0.0 };
        let base = attribute(node, "base_values").and_then(|it| it.floats.first().copied()).unwrap_or(0.0);
        node.attribute.retain(|it| it.name != "base_values");
        for it in &mut node.attribute {
            match it.name.as_str() {
                "class_ids" => it.ints = it.ints.iter().flat_map(|_| [0, 1]).collect(),
                "class_nodeids" | "class_treeids" => it.ints = it.ints.iter().flat_map(|id| [*id, *id]).collect(),
                "class_weights" => it.floats = it.floats.iter().flat_map(|weight| [-weight, *weight]).collect(),
                _ => {}
            }
        }
        let floats = vec![total - base, base];
        node.attribute.push(AttributeProto { floats, ..empty("base_values", AttributeType::Floats) });
    }
}

fn has_one_score(node: &NodeProto) -> bool {
    let count = |name: &str| attribute(node, name).map_or(0, |it| it.ints.len() + it.strings.len());
    count("classlabels_int64s") + count("classlabels_strings") == 2
        && attribute(node, "class_ids").is_some_and(|it| it.ints.iter().all(|id| *id == 0))
}
