//! Extracts the supported clauses of a query and refuses all others.
//!
//! The parser's structs are destructured without `..`, so a clause added by a new version cannot be ignored.

use sqlparser::ast::{self, Spanned};
use sqlparser::tokenizer::{Location, Span};

use super::planner::{Planner, error};
use crate::SqlError;

/// The supported clauses of a `SELECT`.
pub(super) struct Select<'a> {
    /// The span of the keyword.
    pub span: Span,
    pub projection: &'a [ast::SelectItem],
    pub from: &'a [ast::TableWithJoins],
    pub filter: Option<&'a ast::Expr>,
    pub group_by: &'a [ast::Expr],
    pub having: Option<&'a ast::Expr>,
    pub qualify: Option<&'a ast::Expr>,
}

/// A function call without unsupported syntax.
pub(super) struct Call<'a> {
    pub arguments: &'a [ast::FunctionArg],
    pub distinct: bool,
    pub filter: Option<&'a ast::Expr>,
    pub over: Option<&'a ast::WindowType>,
}

const TOP_N: &str = "for the first rows of each window, use \
                     QUALIFY row_number() OVER (PARTITION BY window_start ORDER BY ...) <= N";
pub(super) const OWN_BOLT: &str = "put the inner query in its own bolt, and select from that bolt";

pub(super) fn parse_query(sql: &str) -> Result<ast::Query, SqlError> {
    let start = Span::new(Location::new(1, 1), Location::new(1, 2));
    let span_of = |statement: &ast::Statement| Some(statement.span()).filter(|span| *span != Span::empty());
    let mut statements = crate::parse(sql)?.into_iter();
    match (statements.next(), statements.next()) {
        (Some(ast::Statement::Query(query)), None) => Ok(*query),
        (None, _) => Err(error("the query is empty", start).help("write a SELECT statement")),
        (Some(other), None) => Err(error("only SELECT statements are supported", span_of(&other).unwrap_or(start))),
        (Some(_), Some(second)) => Err(error("a bolt runs only one statement", span_of(&second).unwrap_or(start))
            .help("put each query in its own bolt, or combine them with UNION ALL")),
    }
}

pub(super) fn unsupported(clause: &str, span: Span) -> SqlError {
    error(format!("{clause} is not supported"), span)
}

/// Returns the name of a called function in lower case.
pub(super) fn function_name(function: &ast::Function) -> Option<String> {
    match function.name.0.as_slice() {
        [ast::ObjectNamePart::Identifier(name)] => Some(name.value.to_lowercase()),
        _ => None,
    }
}

pub(super) fn call(function: &ast::Function) -> Result<Call<'_>, SqlError> {
    let ast::Function { name, uses_odbc_syntax, parameters, args, within_group, filter, null_treatment, over } =
        function;
    let refuse = |clause: &str| Err(unsupported(&format!("{clause} in a call of {name}"), function.span()));
    let ast::FunctionArguments::List(ast::FunctionArgumentList { duplicate_treatment, args, clauses }) = args else {
        return refuse("a subquery or a missing argument list");
    };
    if *uses_odbc_syntax || *parameters != ast::FunctionArguments::None {
        return refuse("this syntax");
    }
    if !within_group.is_empty() {
        return refuse("WITHIN GROUP");
    }
    if let Some(clause) = null_treatment.map(|it| it.to_string()).or(clauses.first().map(ToString::to_string)) {
        return refuse(&clause);
    }
    let distinct = *duplicate_treatment == Some(ast::DuplicateTreatment::Distinct);
    Ok(Call { arguments: args, distinct, filter: filter.as_deref(), over: over.as_ref() })
}

/// Returns the expression of a positional argument.
pub(super) fn positional(argument: &ast::FunctionArg) -> Option<&ast::Expr> {
    match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    }
}

/// Removes the parentheses around an expression.
pub(super) fn unparenthesized(mut expr: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

impl Planner<'_> {
    /// Refuses each listed clause that is present. A clause's first word must be its keyword.
    pub(super) fn refuse_present(&mut self, from: Span, clauses: &[(bool, &str)]) {
        for (_, clause) in clauses.iter().filter(|(present, _)| *present) {
            let keyword = clause.split(' ').next().unwrap_or(clause);
            self.report(unsupported(clause, self.next_keyword(keyword, from)));
        }
    }

    /// Returns the branches of a query, with `None` for those that are refused.
    pub(super) fn selects<'q>(&mut self, query: &'q ast::Query) -> Vec<Option<Select<'q>>> {
        let ast::Query {
            with,
            body,
            order_by,
            limit_clause,
            fetch,
            locks,
            for_clause,
            settings,
            format_clause,
            pipe_operators,
        } = query;
        if let Some(order_by) = order_by {
            self.report(unsupported("ORDER BY", self.with_keyword("ORDER", order_by.span())).help(TOP_N));
        }
        if let Some(limit) = limit_clause {
            let word =
                if matches!(limit, ast::LimitClause::LimitOffset { limit: None, .. }) { "OFFSET" } else { "LIMIT" };
            self.report(unsupported(word, self.with_keyword(word, limit.span())).help(TOP_N));
        }
        if let Some(fetch) = fetch {
            self.report(unsupported("FETCH", self.with_keyword("FETCH", fetch.span())).help(TOP_N));
        }
        let others = [
            (!locks.is_empty(), "FOR UPDATE or FOR SHARE"),
            (for_clause.is_some(), "FOR"),
            (settings.is_some(), "SETTINGS"),
            (format_clause.is_some(), "FORMAT"),
            (!pipe_operators.is_empty(), "a pipe operator"),
        ];
        self.refuse_present(body.span(), &others);
        match with {
            // The body refers to names that only WITH defines, so checking it would add misleading errors.
            Some(with) => vec![self.fail(unsupported("WITH", with.with_token.0.span).help(OWN_BOLT))],
            None => self.branches(body),
        }
    }

    fn branches<'q>(&mut self, body: &'q ast::SetExpr) -> Vec<Option<Select<'q>>> {
        let word = match body {
            ast::SetExpr::Select(select) => return vec![Some(self.clauses(select))],
            ast::SetExpr::Query(query) => return self.selects(query),
            ast::SetExpr::SetOperation { left, op, set_quantifier, right } => {
                if (op, set_quantifier) != (&ast::SetOperator::Union, &ast::SetQuantifier::All) {
                    let end = left.span().end;
                    let span = self.next_keyword(&op.to_string(), Span::new(end, end));
                    let clause = format!("{op} {set_quantifier}");
                    self.report(unsupported(clause.trim_end(), span).help("streams can be combined with UNION ALL"));
                }
                let mut branches = self.branches(left);
                branches.extend(self.branches(right));
                return branches;
            }
            ast::SetExpr::Values(_) => "VALUES",
            ast::SetExpr::Insert(_) => "INSERT",
            ast::SetExpr::Update(_) => "UPDATE",
            ast::SetExpr::Delete(_) => "DELETE",
            ast::SetExpr::Merge(_) => "MERGE",
            ast::SetExpr::Table(_) => "TABLE",
        };
        vec![self.fail(unsupported(word, self.with_keyword(word, body.span())).help("write a SELECT statement"))]
    }

    fn clauses<'q>(&mut self, select: &'q ast::Select) -> Select<'q> {
        let ast::Select {
            select_token,
            optimizer_hints,
            distinct,
            select_modifiers,
            top,
            top_before_distinct: _,
            projection,
            exclude,
            into,
            from,
            lateral_views,
            prewhere,
            selection,
            connect_by,
            group_by,
            cluster_by,
            distribute_by,
            sort_by,
            having,
            named_window,
            qualify,
            window_before_qualify: _,
            value_table_mode,
            flavor,
        } = select;
        let span = select_token.0.span;
        if matches!(distinct, Some(ast::Distinct::Distinct | ast::Distinct::On(_))) {
            let help = "use a dedupe bolt, or GROUP BY with a window";
            self.report(unsupported("SELECT DISTINCT", self.next_keyword("DISTINCT", span)).help(help));
        }
        let (keys, modifiers) = match group_by {
            ast::GroupByExpr::All(modifiers) => (None, modifiers),
            ast::GroupByExpr::Expressions(keys, modifiers) => (Some(keys.as_slice()), modifiers),
        };
        let others = [
            (!optimizer_hints.is_empty(), "an optimizer hint"),
            (select_modifiers.is_some(), "a SELECT modifier"),
            (top.is_some(), "TOP"),
            (exclude.is_some(), "EXCLUDE"),
            (into.is_some(), "INTO"),
            (!lateral_views.is_empty(), "LATERAL VIEW"),
            (prewhere.is_some(), "PREWHERE"),
            (!connect_by.is_empty(), "CONNECT BY"),
            (keys.is_none(), "GROUP BY ALL"),
            (!modifiers.is_empty(), "GROUP BY with a modifier"),
            (!cluster_by.is_empty(), "CLUSTER BY"),
            (!distribute_by.is_empty(), "DISTRIBUTE BY"),
            (!sort_by.is_empty(), "SORT BY"),
            (!named_window.is_empty(), "WINDOW"),
            (value_table_mode.is_some(), "SELECT AS"),
            (*flavor != ast::SelectFlavor::Standard, "FROM before SELECT"),
        ];
        self.refuse_present(span, &others);
        let (filter, having, qualify) = (selection.as_ref(), having.as_ref(), qualify.as_ref());
        Select { span, projection, from, filter, group_by: keys.unwrap_or_default(), having, qualify }
    }
}
