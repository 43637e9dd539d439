//! Finds the names of results in a document, and replaces them with those of their sources.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use squall_sql::front::{ParsedQuery, Part, build, mentions, replace_tables, visit_query, walk};
use squall_sql::sqlparser::ast::{self, Expr, FunctionArg, FunctionArgExpr, Ident, TableFactor};

use super::find_in;
use crate::document::{Item, Node};
use crate::problem::Span;

/// The sections whose components have inputs.
pub(super) const READERS: [&str; 4] = ["bolt", "sink", "view", "result"];

/// Returns `true` if a name has the form `PIPELINE.RESULT`, and is not that of a stream of rejected or late rows.
pub(crate) fn is_result_name(name: &str) -> bool {
    let is_stream = |part: &str| ["rejected", "late"].iter().any(|stream| part.eq_ignore_ascii_case(stream));
    name.split_once('.').is_some_and(|(_, result)| !result.contains('.') && !is_stream(result))
}

pub(super) fn has_component(root: &Node, id: &str) -> bool {
    let mut entries = ["table", "spout"].iter().chain(&READERS).flat_map(|section| root.section(section));
    entries.any(|entry| entry.key.eq_ignore_ascii_case(id))
}

/// Returns the names of results that components read and that have no source, with their places in `text`.
pub(super) fn undeclared(root: &Node, text: &str) -> Vec<(String, Span)> {
    let mut names = Vec::new();
    for entry in READERS.iter().flat_map(|section| root.section(section)) {
        for input in entry.node.get("input").map_or(&[][..], Node::one_or_many) {
            names.extend(input.as_text().map(|name| (name.to_owned(), input.span.clone())));
        }

        // An invalid query is reported later.
        let Some(sql) = entry.node.get("sql") else { continue };
        let Some(Ok(query)) = sql.to_query() else { continue };
        for mention in mentions(&query.tree) {
            let place =
                || if text.is_empty() { sql.span.clone() } else { sql.place_in_query(text, Some(mention.span)) };
            names.extend(mention.name().filter(|name| is_result_name(name)).map(|name| (name, place())));
        }
    }

    let followed = Followed::of(root);
    names.retain(|(name, _)| is_result_name(name) && find_in(&followed.0, name).is_none());
    names
}

/// The source of each result that a document reads in its own cluster.
pub(crate) struct Followed(BTreeMap<String, String>);

impl Followed {
    pub(crate) fn of(root: &Node) -> Self {
        let mut sources = BTreeMap::new();
        for source in root.section("spout") {
            let text = |key| source.node.get(key).and_then(Node::as_text);
            if text("type") == Some("result") && source.node.get("url").is_none() {
                sources.extend(text("result").map(|result| (result.to_owned(), source.key.clone())));
            }
        }
        Self(sources)
    }

    pub(super) fn results(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns the name of the result without its pipeline, and the name of its source.
    fn find(&self, name: &str) -> Option<(&str, &str)> {
        let (result, source) = find_in(&self.0, name).filter(|_| is_result_name(name))?;
        Some((result.split_once('.')?.1, source))
    }

    /// Replaces the results in each `input` with their sources.
    pub(super) fn redirect_inputs(&self, root: &mut Node) {
        let redirect = |node: &mut Node| {
            if let Some((_, source)) = node.as_text().and_then(|name| self.find(name)) {
                node.item = Item::Text(source.to_owned());
            }
        };

        let sections = root.entries_mut().iter_mut().filter(|it| READERS.contains(&it.key.as_str()));
        let options = sections.flat_map(|it| it.node.entries_mut()).flat_map(|it| it.node.entries_mut());
        for input in options.filter(|option| option.key == "input") {
            match &mut input.node.item {
                Item::Array(nodes) => nodes.iter_mut().for_each(redirect),
                _ => redirect(&mut input.node),
            }
        }
    }

    /// Returns a query that reads the sources in place of the results. The name of a result still qualifies its columns.
    pub(crate) fn redirect(&self, query: Arc<ParsedQuery>) -> Arc<ParsedQuery> {
        if self.0.is_empty() {
            return query;
        }

        let mut query = Arc::unwrap_or_clone(query);
        let mut aliases = Aliases(Vec::new());
        replace_tables(&mut query.tree, &mut |mention| {
            let (result, source) = self.find(&mention.name()?)?;
            aliases.0.push(Ident::with_quote_and_span('"', mention.span, result));
            Some(source.to_owned())
        });
        visit_query(&mut query.tree, &mut aliases);

        walk(&mut query.tree, &mut |part| {
            if let Part::Expr(Expr::CompoundIdentifier(parts)) = part
                && let [pipeline, result, _, ..] = parts.as_slice()
                && !aliases.0.is_empty()
                && self.find(&format!("{}.{}", pipeline.value, result.value)).is_some()
            {
                parts.remove(0);
            }
        });
        Arc::new(query)
    }
}

/// Returns the name of the table that an item of `FROM` reads, directly or through a window.
pub(super) fn table_of(factor: &TableFactor) -> Option<&Ident> {
    let TableFactor::Table { name, args, .. } = factor else { return None };
    let Some(list) = args else { return name.0.first()?.as_ident().filter(|_| name.0.len() == 1) };

    let (FunctionArg::Unnamed(value)
    | FunctionArg::Named { arg: value, .. }
    | FunctionArg::ExprNamed { arg: value, .. }) = list.args.first()?;
    match value {
        FunctionArgExpr::Expr(Expr::Identifier(name)) => Some(name),
        _ => None,
    }
}

/// Gives each of these names to the table at its place, unless that has an alias.
struct Aliases(Vec<Ident>);

impl ast::VisitorMut for Aliases {
    type Break = ();

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        let name = table_of(factor).and_then(|table| self.0.iter().find(|name| name.span == table.span));
        if let Some(name) = name
            && let TableFactor::Table { alias: alias @ None, .. } = factor
        {
            *alias = Some(build::alias(name.clone(), Vec::new()));
        }
        ControlFlow::Continue(())
    }
}
