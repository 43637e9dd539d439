//! Plans joins with a table and interval joins of two streams.

use sqlparser::ast::{self, BinaryOperator, Spanned};
use sqlparser::tokenizer::Span;
use squall_types::{DataType, Value};

use super::clauses::{unparenthesized, unsupported};
use super::from::{Named, Rows};
use super::planner::{Flow, Planner, error};
use super::relation::{Field, Relation, Time, as_name};
use super::window::MAX_INTERVAL;
use super::{IntervalJoin, Item, Lookup, Operator, StageInput, Step};
use crate::Expr;

/// An `ON` condition, split at `AND`.
#[derive(Default)]
struct Condition {
    left_keys: Vec<Item>,
    right_keys: Vec<Item>,
    /// The canonical text of the key comparisons.
    key_text: Vec<String>,
    /// The event time columns of the two sides, as positions in the joined row.
    times: Option<(usize, usize)>,
    lower: Option<i64>,
    upper: Option<i64>,
    others: Vec<Expr>,
}

/// The two sides of a join.
struct Sides {
    /// The left columns followed by the right ones.
    joined: Relation,
    right: Relation,
    left_width: usize,
}

fn conjuncts<'q>(expr: &'q ast::Expr, found: &mut Vec<&'q ast::Expr>) {
    match unparenthesized(expr) {
        ast::Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            conjuncts(left, found);
            conjuncts(right, found);
        }
        other => found.push(other),
    }
}

impl Planner<'_> {
    pub(super) fn join(&mut self, mut rows: Rows, join: &ast::Join, windowed: bool) -> Option<Rows> {
        use ast::{JoinConstraint, JoinOperator};
        let ast::Join { relation, global, join_operator } = join;
        let span = self.with_keyword("JOIN", relation.span());
        let (constraint, outer) = match join_operator {
            _ if *global => return self.fail(unsupported("GLOBAL JOIN", span)),
            JoinOperator::CrossJoin(JoinConstraint::None) => return self.unnest(&mut rows, relation).map(|()| rows),
            JoinOperator::Join(constraint) | JoinOperator::Inner(constraint) => (constraint, false),
            JoinOperator::Left(constraint) | JoinOperator::LeftOuter(constraint) => (constraint, true),
            _ => {
                let help = "use JOIN, LEFT JOIN or CROSS JOIN UNNEST";
                return self.fail(unsupported("this kind of join", span).help(help));
            }
        };
        let named = self.named(relation)?;
        let JoinConstraint::On(on) = constraint else {
            return self.fail(error("a join needs an ON condition", span).help("write ON a.key = b.key"));
        };
        if rows.relation.fields.iter().any(|field| field.qualifier == named.qualifier) {
            let message = format!("the name {:?} appears twice in FROM", named.qualifier);
            return self.fail(error(message, relation.span()).help("give each side an alias with AS"));
        }
        if self.catalog.tables.contains_key(&named.name.text) && named.window.is_none() {
            return self.table_join(rows, &named, on, outer);
        }
        let right = self.stream(&named)?;
        if windowed || named.window.is_some() {
            let help = "join the streams in one bolt, and apply the window in another";
            return self.fail(error("a join of two streams cannot have a window", span).help(help));
        }
        self.interval_join(rows, right, on, outer, span)
    }

    fn table_join(&mut self, mut rows: Rows, table: &Named<'_>, on: &ast::Expr, outer: bool) -> Option<Rows> {
        let (name, columns) = self.catalog.tables.get_key_value(&table.name.text)?;
        self.tables.insert(name.clone());
        let fields = columns.iter().map(|column| Field::new(&table.qualifier, column.clone())).collect();
        let mut sides = Sides::new(&rows.relation, Relation { fields, ..Relation::default() });
        // After an error, the columns are still known and the rest of the query can be checked.
        let condition = self.condition(on, &mut sides).unwrap_or_default();
        rows.flow.steps.push(Step::Lookup(Lookup {
            table: name.clone(),
            width: columns.len(),
            stream_keys: condition.left_keys,
            table_keys: condition.right_keys,
            conditions: condition.others,
            outer,
        }));
        Some(Rows { relation: sides.joined, ..rows })
    }

    fn interval_join(&mut self, left: Rows, right: Rows, on: &ast::Expr, outer: bool, span: Span) -> Option<Rows> {
        let mut sides = Sides::new(&left.relation, right.relation);
        let condition = self.condition(on, &mut sides);
        let Sides { mut joined, right: Relation { fields: right_fields, .. }, left_width } = sides;
        let bounds = condition.as_ref().and_then(|condition| self.bounds(condition, span.union(&on.span())));
        let (Some(mut condition), Some((left_time, right_time, lower, upper))) = (condition, bounds) else {
            return Some(Rows { relation: joined, ..left });
        };
        if condition.left_keys.is_empty() {
            condition.left_keys.push(Item::Constant(Value::Bool(true)));
            condition.right_keys.push(Item::Constant(Value::Bool(true)));
        }
        let (keys, right_width) = (condition.left_keys.len(), right_fields.len());
        let names = joined.names();
        let mut side = |flow: Flow, mut items: Vec<Item>, is_left: bool, time: usize, columns: &[String]| {
            items.extend([Item::Constant(Value::Bool(is_left)), Item::Column(time)]);
            items.extend((0..columns.len()).map(Item::Column));
            let fields = (1..=items.len()).map(|number| format!("field{number}")).collect();
            let role = if flow.keys > 0 {
                flow.role
            } else if is_left {
                "left"
            } else {
                "right"
            };
            StageInput::Stage(self.add_stage(Flow { role, ..flow }, items, fields))
        };
        let inputs = vec![
            side(left.flow, condition.left_keys, true, left_time, &names[..left_width]),
            side(right.flow, condition.right_keys, false, right_time - left_width, &names[left_width..]),
        ];
        let columns: Vec<_> = (0..joined.fields.len()).map(|index| joined.describe(index)).collect();
        let layout = format!(
            "join on {} at {left_time} {right_time} within {lower} {upper} outer {outer} of {}",
            condition.key_text.join(", "),
            columns.join(", ")
        );
        // The join holds its watermark back far enough for these two columns only.
        let keeps_window = joined.fields[left_time].time.window == Some(0);
        for (index, field) in joined.fields.iter_mut().enumerate() {
            let event = index == left_time || (index == right_time && !outer);
            field.time = Time { event, window: field.time.window.filter(|_| keeps_window && index < left_width) };
        }
        let join = IntervalJoin { lower, upper, left_width, right_width, conditions: condition.others, outer };
        let flow = Flow { keys, operator: Operator::Join(join), layout, ..Flow::stateless("join", inputs, names) };
        Some(Rows { flow, relation: joined, windowing: None })
    }

    /// Returns the time columns and the bounds of their difference.
    fn bounds(&mut self, condition: &Condition, span: Span) -> Option<(usize, usize, i64, i64)> {
        match (condition.times, condition.lower, condition.upper) {
            (Some((left, right)), Some(lower), Some(upper)) if lower <= upper => Some((left, right, lower, upper)),
            (_, Some(_), Some(_)) => self.fail(error("no rows can match: the join's time range is empty", span)),
            _ => self.fail(
                error("a join of two streams needs a lower and an upper bound on their event times", span).help(
                    "both streams need an event time, and ON needs a condition such as \
                 b.time BETWEEN a.time AND a.time + INTERVAL '10 minutes'",
                ),
            ),
        }
    }

    fn condition(&mut self, on: &ast::Expr, sides: &mut Sides) -> Option<Condition> {
        let (mut parts, mut condition, mut valid) = (Vec::new(), Condition::default(), true);
        conjuncts(on, &mut parts);
        for part in parts {
            let Some(bound) = self.check(crate::bind_as(part, &mut sides.joined, &self.catalog.env, DataType::Bool))
            else {
                valid = false;
                continue;
            };
            let absorbed = match part {
                ast::Expr::Between { expr, negated: false, low, high } => {
                    // `&` evaluates both, because either half can be a bound by itself.
                    self.add_bound(&mut condition, sides, expr, &BinaryOperator::GtEq, low)
                        & self.add_bound(&mut condition, sides, expr, &BinaryOperator::LtEq, high)
                }
                ast::Expr::BinaryOp { left, op, right } => {
                    self.add_bound(&mut condition, sides, left, op, right)
                        || (*op == BinaryOperator::Eq
                            && (self.add_key(&mut condition, sides, left, right)
                                || self.add_key(&mut condition, sides, right, left)))
                }
                _ => false,
            };
            if !absorbed {
                condition.others.push(bound);
            }
        }
        valid.then_some(condition)
    }

    /// Adds `left = right` as a key, if each expression reads only its own side.
    fn add_key(&self, condition: &mut Condition, sides: &mut Sides, left: &ast::Expr, right: &ast::Expr) -> bool {
        let env = &self.catalog.env;
        let (Ok(left_key), Ok(right_key)) =
            (crate::bind(left, &mut sides.joined, env), crate::bind(right, &mut sides.right, env))
        else {
            return false;
        };
        let (left_columns, right_columns) = (left_key.columns(), right_key.columns());
        if left_columns.is_empty() || right_columns.is_empty() || left_columns.iter().any(|at| *at >= sides.left_width)
        {
            return false;
        }
        let float = |key: Expr| Item::Float(Box::new(key.into()));
        let (left_key, right_key) = match (left_key.data_type(), right_key.data_type()) {
            (DataType::Int | DataType::Float, DataType::Float) | (DataType::Float, DataType::Int) => {
                (float(left_key), float(right_key))
            }
            // JSON numbers compare by value, but 1 and 1.0 are different keys.
            (a, b) if a == b && a != DataType::Json => (left_key.into(), right_key.into()),
            _ => return false,
        };
        condition.left_keys.push(left_key);
        condition.right_keys.push(right_key);
        condition.key_text.push(format!("{} = {}", sides.joined.canonical(left), sides.joined.canonical(right)));
        true
    }

    /// Adds `a op b` as a time bound, if it compares the event times of the two sides.
    fn add_bound(
        &self,
        condition: &mut Condition,
        sides: &Sides,
        a: &ast::Expr,
        op: &BinaryOperator,
        b: &ast::Expr,
    ) -> bool {
        let (Some(a), Some(b)) = (self.shifted_time(a, &sides.joined), self.shifted_time(b, &sides.joined)) else {
            return false;
        };
        // The bounds of `a - b`, where a and b include their offsets.
        let (lower, upper) = match op {
            BinaryOperator::Eq => (Some(0), Some(0)),
            BinaryOperator::GtEq => (Some(0), None),
            BinaryOperator::Gt => (Some(1), None),
            BinaryOperator::LtEq => (None, Some(0)),
            BinaryOperator::Lt => (None, Some(-1_i64)),
            _ => return false,
        };
        let negated = |bound: Option<i64>| bound.map(|bound| -bound);
        let (left, right, lower, upper) = match (a.0 < sides.left_width, b.0 < sides.left_width) {
            (false, true) => (b, a, lower, upper),
            (true, false) => (a, b, negated(upper), negated(lower)),
            _ => return false,
        };
        if *condition.times.get_or_insert((left.0, right.0)) != (left.0, right.0) {
            return false;
        }
        let shift = left.1 - right.1;
        condition.lower = lower.map(|bound| bound + shift).into_iter().chain(condition.lower).max();
        condition.upper = upper.map(|bound| bound + shift).into_iter().chain(condition.upper).min();
        true
    }

    /// Reads an event time column plus or minus intervals, as the column and an offset.
    fn shifted_time(&self, expr: &ast::Expr, relation: &Relation) -> Option<(usize, i64)> {
        let shift = |time: &ast::Expr, interval: &ast::Expr, sign: i64| {
            let (column, offset) = self.shifted_time(time, relation)?;
            let offset = offset + sign * self.interval(interval).ok()?;
            (offset.abs() <= MAX_INTERVAL).then_some((column, offset))
        };
        match unparenthesized(expr) {
            ast::Expr::BinaryOp { left, op: BinaryOperator::Plus, right } => {
                shift(left, right, 1).or_else(|| shift(right, left, 1))
            }
            ast::Expr::BinaryOp { left, op: BinaryOperator::Minus, right } => shift(left, right, -1),
            other => match *relation.matches(as_name(other)?).as_slice() {
                [column] if relation.fields[column].time.is_event_time() => Some((column, 0)),
                _ => None,
            },
        }
    }
}

impl Sides {
    fn new(left: &Relation, right: Relation) -> Self {
        let mut joined = left.clone();
        joined.fields.extend(right.fields.iter().cloned());
        Self { joined, right, left_width: left.fields.len() }
    }
}
