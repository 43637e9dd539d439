//! Checks the sections `[function.NAME]`, and makes their functions known to queries.

use squall_operators::BatchFunction;
use squall_subprocess::PythonFunctionOptions;

use super::{Checker, MAX_NAME};
use crate::document::{Entry, Item, Node};

const MAX_FUNCTIONS: usize = 64;

fn is_sql_name(name: &str) -> bool {
    name.len() <= MAX_NAME
        && name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

impl Checker<'_> {
    pub(super) fn functions(&mut self, root: &Node) -> Vec<BatchFunction> {
        let mut functions = Vec::<BatchFunction>::new();
        for Entry { key: name, span, node } in root.section("function") {
            let problems = &mut self.reader.problems;
            if !matches!(node.item, Item::Table(_)) {
                let problem = problems.at(span, format!("`{name}` is not inside a named function"));
                problem.help("start the section with [function.NAME]");
            } else if !is_sql_name(name) {
                let problem = problems.at(span, format!("invalid function name `{name}`"));
                problem.help(format!("use up to {MAX_NAME} ASCII letters, digits and _, and start with a letter"));
            } else if functions.iter().any(|other| other.name().eq_ignore_ascii_case(name)) {
                problems.at(span, format!("there are two functions named `{name}`")).help("SQL ignores case");
            } else if functions.len() == MAX_FUNCTIONS {
                problems.at(span, format!("a file can have at most {MAX_FUNCTIONS} functions"));
                break;
            } else if let Some(options) = self.reader.read::<PythonFunctionOptions>(node, &[]) {
                match options.build(name) {
                    Ok(function) => functions.push(function),
                    Err(error) => _ = self.reader.problems.at(&node.span_of([error.key.as_str()]), error.message),
                }
            }
        }
        functions.iter().for_each(|function| function.declare(&mut self.catalog.env.functions));
        functions
    }
}
