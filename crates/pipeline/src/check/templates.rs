//! Finds `{{ column }}` in options that take no template, and would use it as plain text.

use crate::document::{Item, Node};
use crate::problem::printable;

/// The options in which double braces have a meaning, as section, `type` and key.
const TEMPLATES: [(&str, &str, &str); 3] =
    [("sink", "http", "body"), ("bolt", "alert", "message"), ("spout", "generator", "fields")];

/// Returns a warning for each such option. It does not quote the value, which may be a secret.
pub(crate) fn warnings(root: &Node) -> Vec<String> {
    let mut warnings = Vec::new();
    for section in ["table", "spout", "bolt", "sink", "view"] {
        for component in root.section(section) {
            let kind = component.node.get("type").and_then(Node::as_text).unwrap_or_default();
            let options = component.node.entries().iter().filter(|option| option.key != "sql");
            let plain = options.filter(|option| !TEMPLATES.contains(&(section, kind, option.key.as_str())));
            warnings.extend(plain.filter(|option| has_placeholder(&option.node)).map(|option| {
                printable(&format!(
                    "`{}` of {section} `{}` takes no template, so `{{{{ ... }}}}` in it is plain text; only `body` of \
                     an http sink and `message` of an alert take one, and a parameter is written `${{name}}`",
                    option.key, component.key
                ))
            }));
        }
    }
    warnings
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
