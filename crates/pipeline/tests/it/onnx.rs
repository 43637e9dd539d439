//! The `onnx` bolt in pipeline files.

use crate::{FRAME, invalid};

const MODELS: &str = "../operators/tests/reference/onnx";

fn file(model: &str) -> String {
    format!(
        "{FRAME}[bolt.q]\ntype = 'onnx'\ninput = 's'\nmodel = '{MODELS}/{model}.onnx'\nfeatures = ['n', '0']\n\
         outputs = {{ token = 'label' }}\n"
    )
}

#[test]
fn check_reports_an_unsupported_operator() {
    let invalid = invalid(&file("svm"), &[]);
    assert!(invalid.problems()[0].message.contains("SVMRegressor"), "{invalid}");
}

#[test]
fn the_model_is_attached_and_the_bolt_is_chained_without_state() {
    let (pipeline, folder) = (crate::valid(&file("tree"), &[]), std::env::current_dir().unwrap());
    assert!(!pipeline.has_checkpoints());
    let deployment = pipeline.deploy(&[], &folder, 7).unwrap_or_else(|invalid| panic!("{invalid}"));
    let [(name, squall_pipeline::Attachment::File(path))] = deployment.attachments.as_slice() else {
        panic!("the model is not the only attachment")
    };
    assert_eq!((name.as_str(), path), ("model-q.onnx", &folder.join(MODELS).join("tree.onnx")));
    assert!(!deployment.description.to_string().contains("tree.onnx"));
    let topology: squall_types::topology::Topology = serde_json::from_value(deployment.description).unwrap();
    assert_eq!(topology.components[1].inputs[0].grouping.name(), "local-or-shuffle");
}
