//! Finds `{{ column }}` in options that take no template, and would use it as plain text.

use crate::document::{Item, Node};
use crate::model::Pipeline;
use crate::options::property;
use crate::problem::printable;

/// Returns a warning for each such option. It does not quote the value, which may be a secret.
pub(crate) fn warnings(pipeline: &Pipeline) -> Vec<String> {
    let mut warnings = Vec::new();
    for section in ["table", "spout", "bolt", "sink", "view", "result"] {
        for component in pipeline.root.section(section) {
            for option in component.node.entries() {
                if has_placeholder(&option.node) && !takes_template(pipeline, section, &component.key, &option.key) {
                    warnings.push(printable(&format!(
                        "`{}` of {section} `{}` takes no template, so `{{{{ ... }}}}` in it is plain text; only the bodies of \
                         an http sink and `message` of an alert take one, and a parameter is written `${{name}}`",
                        option.key, component.key
                    )));
                }
            }
        }
    }
    warnings
}

/// Returns `true` if double braces have a meaning in an option.
fn takes_template(pipeline: &Pipeline, section: &str, id: &str, key: &str) -> bool {
    if section == "bolt" {
        return key == "sql" || key == "message" && pipeline.component(id).is_some_and(|it| it.type_name == "alert");
    }

    let schema = pipeline.connector_schema(section, id);
    property(&schema, key).is_some_and(|option| option["x-template"] == true)
}

fn has_placeholder(node: &Node) -> bool {
    // JSON and array literals can have double braces too, but no name follows them.
    let starts_with_name =
        |text: &str| text.trim_start().starts_with(|it: char| it.is_alphabetic() || "_.$".contains(it));
    match &node.item {
        Item::Text(text) => text.split("{{").skip(1).any(|rest| starts_with_name(rest) && rest.contains("}}")),
        Item::Array(nodes) => nodes.iter().any(has_placeholder),
        Item::Table(entries) => entries.iter().any(|entry| has_placeholder(&entry.node)),
        _ => false,
    }
}
