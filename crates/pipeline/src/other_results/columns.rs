//! Finds the columns of a result that a pipeline uses.
//!
//! This reads the syntax, because a query must still be valid without the other columns. In doubt, a column counts.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use squall::Column;
use squall_sql::front::{Part, Usage, visit_query, walk};
use squall_sql::sqlparser::ast::{self, Expr, SelectItem, SetExpr, TableFactor};
use squall_types::contract::ResultSchema;

use super::names::{Followed, READERS, table_of};
use crate::document::Node;

/// Returns the columns that the readers of the source `id` need, and those of its key.
pub(super) fn used(root: &Node, id: &str, schema: &ResultSchema) -> Vec<Column> {
    let followed = Followed::of(root);
    let mut finder = Finder { id, columns: &schema.columns, names: BTreeSet::new(), needs_all: false };

    for entry in READERS.iter().flat_map(|section| root.section(section)) {
        let inputs = entry.node.get("input").map_or(&[][..], Node::one_or_many);
        finder.needs_all |= inputs.iter().any(|input| input.as_text() == Some(id));

        if let Some(Ok(query)) = entry.node.get("sql").and_then(Node::to_query) {
            visit_query(&mut Arc::unwrap_or_clone(followed.redirect(query)).tree, &mut finder);
        }
    }

    let mut columns = schema.columns.clone();
    if finder.needs_all {
        return columns;
    }

    // The source's state must not depend on the order of the result's columns.
    columns.retain(|it| schema.identity.contains(&it.name) || finder.names.contains(&it.name.to_lowercase()));
    columns.sort_by(|left, right| left.name.cmp(&right.name));
    if columns.is_empty() {
        columns.extend(schema.columns.first().cloned());
    }
    columns
}

struct Finder<'a> {
    id: &'a str,
    columns: &'a [Column],
    /// The names that can refer to the source's columns, in lower case.
    names: BTreeSet<String>,
    needs_all: bool,
}

impl Finder<'_> {
    /// Returns the names that qualify the source's columns in the selects of `body`, in lower case.
    fn qualifiers(&mut self, body: &SetExpr) -> Vec<String> {
        match body {
            SetExpr::SetOperation { left, right, .. } => [self.qualifiers(left), self.qualifiers(right)].concat(),
            SetExpr::Select(select) => {
                let qualifiers = Vec::from_iter(select.from.iter().flat_map(|from| self.qualifiers_in(from)));
                for item in select.projection.iter().filter(|_| !qualifiers.is_empty()) {
                    self.needs_all |= match item {
                        SelectItem::Wildcard(_) => true,
                        SelectItem::QualifiedWildcard(table, _) => {
                            let table = table.to_string().to_lowercase();
                            let last = table.trim_end_matches(".*").rsplit('.').next().unwrap_or_default();
                            qualifiers.iter().any(|own| own == last.trim_matches(['"', '`']))
                        }
                        _ => false,
                    };
                }
                qualifiers
            }
            _ => Vec::new(),
        }
    }

    fn qualifiers_in(&mut self, from: &ast::TableWithJoins) -> Vec<String> {
        let mut qualifiers = Vec::new();
        for factor in [&from.relation].into_iter().chain(from.joins.iter().map(|join| &join.relation)) {
            let (inner, alias) = match factor {
                TableFactor::NestedJoin { table_with_joins, alias } => (self.qualifiers_in(table_with_joins), alias),
                TableFactor::Table { alias, .. }
                    if table_of(factor).is_some_and(|table| table.value.eq_ignore_ascii_case(self.id)) =>
                {
                    (vec![self.id.to_lowercase()], alias)
                }
                _ => continue,
            };

            if let Some(alias) = alias.as_ref().filter(|_| !inner.is_empty()) {
                // Such names refer to the columns by position.
                self.needs_all |= !alias.columns.is_empty();
                qualifiers.push(alias.name.value.to_lowercase());
            }
            qualifiers.extend(inner);
        }
        qualifiers
    }
}

impl ast::VisitorMut for Finder<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<()> {
        let qualifiers = self.qualifiers(&query.body);
        if qualifiers.is_empty() {
            return ControlFlow::Continue(());
        }

        // The first part of another name is either another table, or a column with members.
        let mut own = ast::Query { with: None, ..query.clone() };
        walk(&mut own, &mut |part| {
            if let Part::Expr(expr) = part
                && let Expr::CompoundIdentifier(parts) = expr
                && let Some(first) = parts.first().filter(|it| !qualifiers.contains(&it.value.to_lowercase()))
            {
                *expr = Expr::Identifier(first.clone());
            }
        });

        let usage = Usage::of(&own);
        let is_whole_row = |word: &ast::Ident| {
            let word = word.value.to_lowercase();
            qualifiers.contains(&word) && self.columns.iter().all(|column| column.name.to_lowercase() != word)
        };
        self.needs_all |= usage.has_natural_join || usage.last_words.iter().any(is_whole_row);
        self.names.extend(usage.names);
        ControlFlow::Continue(())
    }
}
