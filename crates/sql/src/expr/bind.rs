//! Walks a syntax tree and compiles each node.

mod zones;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Display;

use sqlparser::ast::{self, BinaryOperator, CastKind, Expr as Ast, Ident, InTarget, Spanned, UnaryOperator};
use sqlparser::tokenizer::Span;
use squall_types::{DataType, Value};

use super::json_null::{Traced, untraced};
use super::logic;
use super::node::{Bound, Node, Operand, unsupported};
use super::nominal::{Part, as_stored};
use super::order::Comparison;
use super::repeats::{Call, Repeats};
use super::types::Type;
use super::{Environment, Scope, cast, json_null, literal, members, nested, reshape, scalar_subquery};
use crate::functions::flink::types::Kind;
use crate::released::{Change, Changed};
use crate::{Dialect, Narrow, Nominal, SqlError, functions};

/// The way in which an operand was obtained.
#[derive(Clone, Default)]
pub(super) enum Origin {
    #[default]
    Other,
    /// By a dotted name. Its type then follows from its context.
    Member,
    /// From a value of this [nested type](nested).
    Nested(DataType),
    /// By an expression that also has this [marked form](json_null).
    Marked(Operand),
    /// From this float column, which [was computed as a decimal](Nominal).
    Float(Operand),
    /// In Flink's dialect, with this type.
    Narrow(Narrow),
    /// As an interval of which this part is written in days. Only a session's zone tells those from 24 hours.
    Days(Operand),
}

pub(super) struct Binder<'a> {
    scope: &'a mut dyn Scope,
    pub env: &'a Environment,
    /// The input columns read so far, once for each use.
    pub columns: Vec<usize>,
    pub repeats: Option<&'a mut Repeats>,
    /// The user-defined functions called so far.
    pub calls: BTreeSet<String>,
    /// Whether the binder is inside the seconds of `to_timestamp`, for which floats are precise enough.
    pub is_epoch: bool,
    /// Whether the binder is inside the arguments of Flink's [`AVG`](super::flink::AVG), whose sum does not wrap around.
    pub is_averaging: bool,
    /// The origin of the latest result of [`bind`](Self::bind).
    pub origin: Origin,
    /// The origin of the operand that is being built. It is set after that operand's parts are bound.
    pub next_origin: Origin,
    /// The nominal type of the latest result of [`bind`](Self::bind), or of the column that it has just read.
    pub nominal: Nominal,
    /// The operands so far of the expression that is being built.
    pub parts: Vec<Part>,
    /// Whether an operand so far is a local time that release 0.5 took for an instant, even in `AT TIME ZONE`.
    pub has_new_local: bool,
    /// The parts that an earlier release has computed in another way.
    pub changes: RefCell<Vec<Changed>>,
}

impl<'a> Binder<'a> {
    pub fn new(scope: &'a mut dyn Scope, env: &'a Environment) -> Self {
        Self {
            scope,
            env,
            columns: Vec::new(),
            repeats: None,
            calls: BTreeSet::new(),
            is_epoch: false,
            is_averaging: false,
            origin: Origin::Other,
            next_origin: Origin::Other,
            nominal: Nominal::Own,
            parts: Vec::new(),
            has_new_local: false,
            changes: RefCell::default(),
        }
    }

    /// Records that an earlier release has given a part of the expression another value.
    pub fn changed(&self, change: Change, part: &dyn Display) {
        let changed = Changed::new(change, part);
        self.env.rules().history.record(changed.clone());
        self.changes.borrow_mut().push(changed);
    }

    pub fn bind(&mut self, expr: &Ast) -> Bound {
        let siblings = std::mem::take(&mut self.parts);
        let operand = self.bind_parts(expr);
        self.parts = siblings;

        operand.inspect(|operand| self.add_part(operand))
    }

    fn bind_parts(&mut self, expr: &Ast) -> Bound {
        let span = expr.span();
        if let Some(column) = self.scope.intercept(expr)? {
            let rows = if let Ast::Subquery(_) = expr {
                self.scope.intercept(&scalar_subquery::row_count(expr))?
            } else {
                None
            };
            let operand = self.read(column, rows.map(|(index, _)| index), span);
            self.origin = std::mem::take(&mut self.next_origin);
            let operand = self.aggregate_in_dialect(expr, operand)?;
            return Ok(match operand.ty {
                // Averages and percentiles of intervals are floats.
                Type::Interval if matches!(expr, Ast::Function(_)) => {
                    operand.map(Type::Interval, |micros| match micros {
                        Value::Float(micros) => functions::interval::round(*micros).map(Value::Int),
                        whole => Ok(whole.clone()),
                    })
                }
                _ => operand,
            });
        }

        let first_column = self.columns.len();
        let mut operand = self.compute(expr, span)?;
        let reads_local = self.columns[first_column..].iter().any(|column| self.scope.is_local(*column));
        self.note_zones(expr, &operand, reads_local);

        // Inside `to_timestamp`, the same call can have another value.
        if let Some(repeats) = self.repeats.as_mut().filter(|_| !self.is_epoch)
            && matches!((expr, &operand.node), (Ast::Function(_) | Ast::Cast { .. }, Node::Call(..)))
        {
            let call = Call { syntax: expr.clone(), columns: self.columns[first_column..].to_vec() };
            operand.node = repeats.visit(call, operand.node);
        }

        if !matches!(expr, Ast::Nested(_)) {
            self.origin = std::mem::take(&mut self.next_origin);
        }
        Ok(self.with_nominal(expr, operand))
    }

    fn compute(&mut self, expr: &Ast, span: Span) -> Bound {
        if let Some(number) = self.literal_in_dialect(expr, span) {
            return Ok(number);
        }

        match expr {
            Ast::Identifier(name) => self.column(std::slice::from_ref(name), span),
            Ast::CompoundIdentifier(name) => self.dotted(name, span),
            Ast::Value(value) => self.literal(value).inspect(|operand| self.note_parameter_days(value, operand)),
            Ast::Interval(interval) => self.interval(interval),
            Ast::Nested(inner) => self.bind(inner),
            Ast::UnaryOp { op, expr } => self.unary(op, expr, span),
            Ast::BinaryOp { left, op, right } => self.binary(left, op, right, span),
            Ast::Function(function) => self.function(function, span),
            Ast::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref(), span)
            }
            _ => self.predicate(expr, span),
        }
    }

    pub fn bind_all<'e>(&mut self, exprs: impl IntoIterator<Item = &'e Ast>) -> Result<Vec<Operand>, SqlError> {
        exprs.into_iter().map(|expr| self.bind(expr)).collect()
    }

    pub fn column(&mut self, name: &[Ident], span: Span) -> Bound {
        let column = self.scope.column(name)?;
        Ok(self.read(column, None, span))
    }

    /// Reads a column. For the value of a subquery, `rows` is the column with its number of rows.
    fn read(&mut self, (index, data_type): (usize, DataType), rows: Option<usize>, span: Span) -> Operand {
        self.columns.push(index);
        let ty = Type::of_column(data_type, self.scope.is_local(index));
        self.has_new_local |= ty.is_local() && self.env.rules().history.has_new_local();

        let mut column = Operand { node: Node::Column(index), ty, span };
        if let Some(rows) = rows {
            self.columns.push(rows);
            column = scalar_subquery::checked(column, Node::Column(rows));
        }

        let nominal = if self.env.is_flink() { Nominal::Own } else { self.scope.nominal(index) };
        self.nominal = nominal;

        match data_type {
            DataType::Json if self.env.rules().stores_json_null() => self.unmarked(column),
            DataType::Float if nominal.is_float() => self.exact_column(column),
            DataType::Nested(_) => {
                self.next_origin = Origin::Nested(data_type);
                column
            }
            _ if self.env.is_flink() && data_type != DataType::Json => {
                self.next_origin = Origin::Narrow(self.scope.narrow(index));
                column
            }
            _ => column,
        }
    }

    fn unary(&mut self, op: &UnaryOperator, expr: &Ast, span: Span) -> Bound {
        match (op, expr) {
            (UnaryOperator::Not, _) => Ok(logic::negate(self.bind(expr)?.coerce(Type::Bool)?, true)),
            // The digits of the smallest int overflow without their sign.
            (UnaryOperator::Minus, Ast::Value(ast::ValueWithSpan { value: ast::Value::Number(digits, false), .. })) => {
                literal::number(&format!("-{digits}"), span)
            }
            // The parser reads this as -(a ^ b), and PostgreSQL as (-a) ^ b.
            (UnaryOperator::Minus, Ast::BinaryOp { op: BinaryOperator::PGExp, .. }) => {
                Err(SqlError::new("`-a ^ b` is ambiguous", span).help("write `(-a) ^ b` or `-(a ^ b)`"))
            }
            _ => {
                let operand = [self.bind_traced(expr)?];
                let own = self.call_in_dialect(&op.to_string(), &operand, span)?;
                let result =
                    own.map_or_else(|| functions::call(&op.to_string(), untraced(operand.to_vec()), span), Ok)?;
                self.note_computed_days(&op.to_string(), &operand, &result);
                Ok(result)
            }
        }
    }

    fn binary(&mut self, left: &Ast, op: &BinaryOperator, right: &Ast, span: Span) -> Bound {
        if let (Ast::Tuple(first), Some(comparison)) = (left, Comparison::of(op)) {
            return logic::compare_rows(self.bind_rows([left, right], first.len())?, comparison, span);
        }

        let symbol = op.to_string();
        let first = match self.bind_traced(left) {
            Err(error) if *op == BinaryOperator::LongArrow => return self.flattened(left, right, error),
            Ok((list, origin)) if ["->", "->>", "#>", "#>>", "?"].contains(&&*symbol) => {
                (nested::as_array(list), origin)
            }
            first => first?,
        };
        let mut operands = [first, self.bind_traced(right)?];
        if Comparison::of(op).is_some() {
            as_uuids(&[left, right], operands.iter_mut().map(|it| &mut it.0))?;
            self.prepare_comparison(&mut operands);
        } else if matches!(&*symbol, "||" | "@>" | "<@") {
            self.mark_all(&symbol, &mut operands);
        } else if symbol == "?" {
            self.mark_all(&symbol, &mut operands[..1]);
        }
        if *op == BinaryOperator::StringConcat {
            for (position, operand) in operands.iter_mut().enumerate().filter(|(_, it)| it.0.ty.is_decimal()) {
                operand.0 = self.as_written(operand.0.clone(), position);
            }
            for operand in operands.iter_mut().filter(|it| it.0.ty == Type::Timestamp) {
                operand.0 = self.in_zone(operand.0.clone(), Type::Text);
            }
        }
        self.check_operator(op, [(left, operands[0].0.ty), (right, operands[1].0.ty)]);

        if Comparison::of(op).is_some() {
            self.localize_compared(&mut operands);
        }

        let has_members = operands.iter().any(|operand| matches!(operand.1, Origin::Member));
        if !has_members && let Some(result) = self.call_in_dialect(&symbol, &operands, span)? {
            return Ok(result);
        }

        if let Some(sum) = self.add_in_zone(&symbol, operands.each_ref(), span) {
            return sum;
        }

        let [left, right] = operands.clone();
        let is_scalar = Comparison::of(op).is_some() || ["+", "-", "*", "/", "%", "||", "~"].contains(&&*symbol);
        let types = match (&left.1, &right.1) {
            _ if symbol == "&&" => [Type::List; 2],
            _ if left.0.ty.item().or(right.0.ty.item()).is_some() && matches!(&*symbol, "@>" | "<@") => [Type::List; 2],
            _ if !is_scalar => [Type::Json; 2],
            (Origin::Member, Origin::Member) if Comparison::of(op).is_none() => {
                [if matches!(&*symbol, "||" | "~") { Type::Text } else { Type::Numeric }; 2]
            }
            _ => [right.0.ty, left.0.ty],
        };
        let left = members::adapt(left, types[0])?;
        let right = members::adapt(right, types[1])?;

        if matches!(op, BinaryOperator::Arrow | BinaryOperator::HashArrow) {
            self.next_origin = json_null::extracted(&symbol, &left, &right);
        }
        let result = operator(self, left, op, right, span)?;
        self.note_computed_days(&symbol, &operands, &result);
        Ok(result)
    }

    /// Gives operands the form in which they are compared.
    fn prepare_comparison(&self, operands: &mut [Traced]) {
        self.check_null_comparison(operands);
        self.keep_floats(operands.iter_mut().map(|it| &mut it.0));
        self.align_times(operands.iter_mut().map(|it| &mut it.0));
        self.mark_all("a comparison", operands);
        operands.iter_mut().for_each(|operand| *operand = as_stored(operand.clone()));
    }

    /// Compiles `IS NULL`, or with `negated` `IS NOT NULL`.
    ///
    /// PostgreSQL tests the members of a row, so one with only some NULL values passes neither test. The other systems
    /// test the row itself.
    fn is_null(&mut self, expr: &Ast, negated: bool, span: Span) -> Bound {
        let tests_members = self.env.functions.dialect == Dialect::Squall;
        let Ast::Tuple(values) = expr else { return self.is_value_null(expr, negated, tests_members) };

        let mut all = Operand::constant(true, Type::Bool, span);
        for value in values {
            all = logic::connect(all, self.is_value_null(value, negated, false)?, false, span)?;
        }
        if tests_members {
            self.note_row_test(expr);
            return Ok(all);
        }

        self.changed(Change::ValueAfter05, &format_args!("the test of the row {expr} for NULL"));
        Ok(Operand::constant(negated, Type::Bool, span))
    }

    /// Notes that Flink would not test the members of a row, if the environment asks for such differences.
    fn note_row_test(&self, row: &Ast) {
        if self.env.functions.compares_with_flink {
            let difference = "a test for NULL reads the members of this row, where Flink tests the row itself";
            self.env.rules().note_flink_difference(row.span(), difference.to_owned());
        }
    }

    fn is_value_null(&mut self, expr: &Ast, negated: bool, tests_members: bool) -> Bound {
        let traced = as_stored(self.bind_traced(expr)?);
        let is_row = traced.1.nested().is_some_and(nested::is_row);

        if tests_members && is_row {
            self.note_row_test(expr);
            self.changed(Change::ValueAfter05, &format_args!("the test of the row {expr} for NULL"));
            return Ok(logic::are_members_null(traced.0, negated));
        }
        Ok(logic::negate(logic::is_null(self.marked("IS NULL", traced).0), negated))
    }

    fn case(&mut self, subject: Option<&Ast>, arms: &[ast::CaseWhen], otherwise: Option<&Ast>, span: Span) -> Bound {
        let mut tests = self.trace_all(subject.into_iter().chain(arms.iter().map(|arm| &arm.condition)))?;
        self.widen_compared(&mut tests, Kind::first_common)?;
        self.localize_compared(&mut tests);
        self.prepare_comparison(&mut tests);
        let subject = subject.map(|_| tests.remove(0).0);

        // Only the results decide the type.
        self.parts.clear();
        let results = self.trace_all(arms.iter().map(|arm| &arm.result).chain(otherwise))?;
        self.choice("CASE", results, |results| logic::case(subject, untraced(tests), untraced(results), span))
    }

    fn predicate(&mut self, expr: &Ast, span: Span) -> Bound {
        let (test, negated) = match expr {
            Ast::IsNull(x) | Ast::IsNotNull(x) => return self.is_null(x, matches!(expr, Ast::IsNotNull(_)), span),
            Ast::IsTrue(x) | Ast::IsNotTrue(x) => (self.is(x, Some(true)), matches!(expr, Ast::IsNotTrue(_))),
            Ast::IsFalse(x) | Ast::IsNotFalse(x) => (self.is(x, Some(false)), matches!(expr, Ast::IsNotFalse(_))),
            Ast::IsUnknown(x) | Ast::IsNotUnknown(x) => (self.is(x, None), matches!(expr, Ast::IsNotUnknown(_))),
            Ast::IsDistinctFrom(a, b) | Ast::IsNotDistinctFrom(a, b) => {
                (self.not_distinct(a, b, span), matches!(expr, Ast::IsDistinctFrom(..)))
            }
            Ast::Between { expr, negated, low, high } => {
                (logic::between(self.bind_tested(expr, [&**low, high])?, span), *negated)
            }
            Ast::In { expr, target: InTarget::List(items), negated, global: false } => {
                (self.in_list(expr, items, span), *negated)
            }
            Ast::SimilarTo { negated, expr, pattern, escape_char } => {
                (self.like("SIMILAR TO", expr, pattern, escape_char.as_deref(), span), *negated)
            }
            Ast::Like { negated, any: false, expr, pattern, escape_char } => {
                (self.like("LIKE", expr, pattern, escape_char.as_deref(), span), *negated)
            }
            Ast::ILike { negated, any: false, expr, pattern, escape_char } => {
                (self.like("ILIKE", expr, pattern, escape_char.as_deref(), span), *negated)
            }
            Ast::AnyOp { left, compare_op, right, .. } => (self.quantified(left, compare_op, right, true, span), false),
            Ast::AllOp { left, compare_op, right } => (self.quantified(left, compare_op, right, false, span), false),
            _ => return self.conversion(expr, span),
        };
        Ok(logic::negate(test?, negated))
    }

    fn is(&mut self, expr: &Ast, expected: Option<bool>) -> Bound {
        logic::is(self.bind(expr)?, expected)
    }

    fn in_list(&mut self, expr: &Ast, items: &[Ast], span: Span) -> Bound {
        match expr {
            Ast::Tuple(first) => {
                logic::row_in_list(self.bind_rows([expr].into_iter().chain(items), first.len())?, span)
            }
            _ => {
                let mut all = vec![self.bind_traced(expr)?];
                all.extend(self.trace_all(items)?);
                self.convert_listed(&mut all)?;
                if all[0].0.ty == Type::Float
                    && let Some(result) = self.call_in_dialect("IN", &all, span)?
                {
                    return Ok(result);
                }
                logic::in_list(self.compared(expr, all)?, span)
            }
        }
    }

    /// Binds a value, followed by those that it is compared with.
    fn bind_tested<'e>(
        &mut self,
        expr: &Ast,
        others: impl IntoIterator<Item = &'e Ast>,
    ) -> Result<Vec<Operand>, SqlError> {
        let mut all = vec![self.bind_traced(expr)?];
        all.extend(self.trace_all(others)?);
        self.widen_compared(&mut all, Kind::common)?;
        self.compared(expr, all)
    }

    /// Prepares the comparison of the first operand, which is `expr`, with the others.
    fn compared(&mut self, expr: &Ast, mut all: Vec<Traced>) -> Result<Vec<Operand>, SqlError> {
        self.localize_compared(&mut all);
        self.prepare_comparison(&mut all);

        let tested = all.remove(0);
        let mut operands = untraced(all);
        as_uuids(&[expr], operands.iter_mut())?;

        operands.insert(0, members::adapt(tested, operands.first().map_or(Type::Json, |first| first.ty))?);
        Ok(operands)
    }

    /// Binds row values, and returns their columns.
    fn bind_rows<'e>(
        &mut self,
        rows: impl IntoIterator<Item = &'e Ast>,
        width: usize,
    ) -> Result<Vec<Vec<Operand>>, SqlError> {
        let mut columns = vec![Vec::new(); width];
        for row in rows {
            let values = match row {
                Ast::Tuple(values) if values.len() == width => self.trace_all(values)?,
                _ => return Err(SqlError::new(format!("expected a row of {width} values"), row.span())),
            };
            columns.iter_mut().zip(values).for_each(|(column, value)| column.push(value));
        }

        for column in &mut columns {
            self.prepare_comparison(column);
        }
        Ok(columns.into_iter().map(untraced).collect())
    }

    fn not_distinct(&mut self, a: &Ast, b: &Ast, span: Span) -> Bound {
        let Ast::Tuple(first) = a else { return logic::not_distinct(vec![self.bind_tested(a, [b])?], span) };
        logic::not_distinct(self.bind_rows([a, b], first.len())?, span)
    }

    fn like(&mut self, name: &str, text: &Ast, pattern: &Ast, escape: Option<&Ast>, span: Span) -> Bound {
        let text = members::adapt(self.bind_traced(text)?, Type::Text)?;
        let mut pattern = self.bind(pattern)?;
        if let Some(escape) = escape {
            let pattern_span = pattern.span;
            pattern = functions::call("ESCAPE", vec![pattern, self.bind(escape)?], pattern_span)?;
        } else if self.env.is_flink() {
            // Flink has no default escape character.
            pattern = functions::call("ESCAPE", vec![pattern, Operand::constant("", Type::Text, span)], span)?;
        }
        self.call(name, vec![text, pattern], span)
    }

    fn quantified(&mut self, left: &Ast, op: &BinaryOperator, right: &Ast, any: bool, span: Span) -> Bound {
        let comparison = Comparison::of(op).ok_or_else(|| unsupported(&format!("`{op}` with ANY or ALL"), span))?;
        let value = self.bind(left)?;
        let mut operands = [value, nested::as_list(self.bind_traced(right)?)];
        self.align_times(operands.iter_mut());

        let [value, list] = operands;
        logic::quantified(value, comparison, list, any, span)
    }

    /// Compiles the cast `expr`, whose operand `inner` is already bound.
    pub(super) fn convert(
        &mut self,
        expr: &Ast,
        inner: &Ast,
        mut traced: Traced,
        kind: &CastKind,
        data_type: &ast::DataType,
    ) -> Bound {
        if let Some(result) = self.cast_in_dialect(kind, &traced, data_type)? {
            return Ok(result);
        }

        let lenient = *kind == CastKind::TryCast;
        let to = cast::type_of(data_type).unwrap_or(Type::Json);
        if to == Type::Text {
            self.check_text(inner, traced.0.ty);
            traced = self.marked("a cast to text", traced);
        } else if to == Type::Json && matches!(traced.1, Origin::Marked(_)) {
            self.next_origin = traced.1.clone();
        } else if to == Type::Json && !lenient {
            self.next_origin = json_null::parsed(&traced.0);
        } else if to == Type::Interval {
            self.note_days(&traced);
        }

        let is_scalar = to != Type::Json && to.item().is_none();
        self.cast(expr, members::adapt(traced, if is_scalar { Type::Text } else { to })?, data_type, lenient)
    }

    fn conversion(&mut self, expr: &Ast, span: Span) -> Bound {
        match expr {
            Ast::Cast {
                kind: kind @ (CastKind::Cast | CastKind::DoubleColon | CastKind::TryCast),
                expr: inner,
                data_type,
                format: None,
            } => {
                let lenient = *kind == CastKind::TryCast;
                if let Some(to) = reshape::quoted_type(data_type) {
                    return self.reshape(inner, to, lenient);
                }

                // A literal would lose digits as a float.
                let keeps_digits = cast::is_decimal(data_type) && !self.env.is_flink();
                let traced = match literal::digits(inner).filter(|_| keeps_digits) {
                    Some(digits) => (Operand::constant(digits, Type::Unknown, inner.span()), Origin::Other),
                    None => match self.bind_through_text(kind, inner, data_type)? {
                        Some(traced) => traced,
                        None => self.bind_traced(inner)?,
                    },
                };

                self.convert(expr, inner, traced, kind, data_type)
            }
            Ast::TypedString(ast::TypedString { data_type, value, uses_odbc_syntax: false }) => {
                self.narrow_time_literal(data_type, &value.to_string());
                self.cast(expr, self.literal(value)?, data_type, false)
            }
            _ => self.special_form(expr, span),
        }
    }
}

/// Gives quoted literals the standard form of a UUID if they are compared with a cast to one.
fn as_uuids<'a>(compared: &[&Ast], operands: impl Iterator<Item = &'a mut Operand>) -> Result<(), SqlError> {
    if compared.iter().any(|it| matches!(it, Ast::Cast { data_type: ast::DataType::Uuid, .. })) {
        for literal in operands.filter(|operand| operand.ty == Type::Unknown) {
            *literal = cast::cast(literal.clone(), &ast::DataType::Uuid, false)?;
        }
    }
    Ok(())
}

fn operator(binder: &Binder<'_>, left: Operand, op: &BinaryOperator, right: Operand, span: Span) -> Bound {
    if let Some(comparison) = Comparison::of(op) {
        return logic::compare(vec![left, right], comparison, span);
    }
    let symbol = op.to_string();
    let (name, negated) = match op {
        BinaryOperator::And => return logic::connect(left, right, false, span),
        BinaryOperator::Or => return logic::connect(left, right, true, span),
        BinaryOperator::StringConcat => return functions::concatenate(left, right, span),
        // Arroyo keeps JSON in text columns.
        BinaryOperator::Arrow | BinaryOperator::LongArrow if left.ty == Type::Text => {
            return functions::call(&symbol, vec![cast::cast(left, &ast::DataType::JSON, true)?, right], span);
        }
        BinaryOperator::PGRegexNotMatch => ("~", true),
        BinaryOperator::PGRegexNotIMatch => ("~*", true),
        BinaryOperator::PGLikeMatch => ("LIKE", false),
        BinaryOperator::PGILikeMatch => ("ILIKE", false),
        BinaryOperator::PGNotLikeMatch => ("LIKE", true),
        BinaryOperator::PGNotILikeMatch => ("ILIKE", true),
        _ => (symbol.as_str(), false),
    };
    Ok(logic::negate(binder.call(name, vec![left, right], span)?, negated))
}
