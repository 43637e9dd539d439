//! Quotes the aliases of columns, so that they keep their case as in Flink. Unquoted names still match them in any case.

use super::syntax::ast::Script;
use super::syntax::lexer::{Kind, Token, tokens};
use crate::problem::Span;

/// The keywords that can follow a select list.
const LIST_ENDS: [&str; 4] = ["FROM", "UNION", "EXCEPT", "INTERSECT"];

pub(super) fn keep_case(script: &mut Script) {
    let views = script.views.iter_mut().map(|view| &mut view.query);
    for query in views.chain(script.inserts.iter_mut().map(|insert| &mut insert.query)) {
        *query = query.with_quotes(&aliases(&query.text));
    }
}

/// Returns the places of the unquoted aliases that have capitals, in order.
fn aliases(sql: &str) -> Vec<Span> {
    let words = Vec::from_iter(tokens(sql));
    let mut found = Vec::new();
    // The start of the current item of a select list, inside the innermost brackets and outside each pair.
    let mut item: Option<usize> = None;
    let mut outer = Vec::new();

    for (at, word) in words.iter().enumerate() {
        let is_operator = at > 0 && (words[at - 1].is("DISTINCT") || words[at - 1].is("*") && word.is("EXCEPT"));
        let ends_list = LIST_ENDS.iter().any(|end| word.is(end)) && !is_operator;
        if ends_list || word.is(",") || word.is(")") {
            found.extend(item.and_then(|start| alias(sql, &words[start..at])));
        }

        match word.text {
            "(" | "[" => outer.push(item.take()),
            ")" | "]" => item = outer.pop().flatten(),
            "," => item = item.map(|_| at + 1),
            _ if word.is("SELECT") => item = Some(at + 1),
            _ if ends_list => item = None,
            _ => {}
        }
    }
    found
}

fn alias(sql: &str, item: &[Token<'_>]) -> Option<Span> {
    let item = match item {
        [first, second, ..] if first.is("DISTINCT") && !second.is("ON") => &item[1..],
        _ => item,
    };
    let [.., previous, last] = item else { return None };
    let is_expression = |end: usize| squall_sql::parse_expr(&sql[item[0].start..end]).is_ok();

    let has_capitals = last.kind == Kind::Word && last.text.contains(char::is_uppercase);
    (has_capitals && (previous.is("AS") || (is_expression(last.start) && !is_expression(last.span().end))))
        .then(|| last.span())
}
