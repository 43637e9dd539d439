//! Comparisons, three-valued logic and conditional expressions. Each operand is evaluated at most once for a row.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use sqlparser::ast::BinaryOperator;
use sqlparser::tokenizer::Span;
use squall_types::Value;
use squall_types::vector::Vector;

use super::coerce::{JSON_HELP, unify};
use super::kernels;
use super::node::{Bound, Eval, Node, Operand, column, combine, mismatch, nodes_of};
use super::order::{Comparison, order, total_order};
use super::types::Type;
use crate::SqlError;

/// Up to this length, testing each item of a list is faster than bisection.
const MAX_SCANNED_ITEMS: usize = 8;

#[inline]
fn equal(a: &Value, b: &Value) -> Option<bool> {
    match (a, b) {
        // Most texts differ in length, which equality tests first.
        (Value::Str(a), Value::Str(b)) => Some(a == b),
        _ => order(a, b).map(Ordering::is_eq),
    }
}

/// Converts operands to a common type that can be compared.
fn comparable(operands: &mut [Operand], context: &str, needs_order: bool, span: Span) -> Result<Type, SqlError> {
    match unify(operands, context)? {
        Type::Json if needs_order => Err(SqlError::new("JSON values have no order", span).help(JSON_HELP)),
        Type::Calendar => {
            Err(SqlError::new("intervals with months or years cannot be compared", span).help("use days"))
        }
        ty => Ok(ty),
    }
}

fn condition(
    operands: Vec<Operand>,
    span: Span,
    test: impl Fn(&[Node], &[Value]) -> Eval<Option<bool>> + Send + Sync + 'static,
) -> Operand {
    combine(operands, Type::Bool, span, |nodes| Node::test(move |row| test(&nodes, row)))
}

/// Like [`condition`], with a column form.
fn vectorized(
    operands: Vec<Operand>,
    span: Span,
    test: impl Fn(&[Node], &[Value]) -> Eval<Option<bool>> + Send + Sync + 'static,
    compute: impl Fn(&[Arc<Vector>]) -> Option<Vector> + Send + Sync + 'static,
) -> Operand {
    let inputs = nodes_of(&operands);
    let operand = condition(operands, span, test);
    Operand { node: operand.node.with_kernel(&inputs, compute), ..operand }
}

pub(super) fn compare(mut operands: Vec<Operand>, comparison: Comparison, span: Span) -> Bound {
    comparable(&mut operands, "a comparison", comparison.needs_order(), span)?;
    let node = match (operands[0].node.clone(), operands[1].node.clone()) {
        (Node::Column(index), Node::Constant(Value::Str(text))) if !comparison.needs_order() => {
            Node::test(move |row| match column(row, index)? {
                Value::Str(value) => Ok(Some((*value == text) == comparison.equal)),
                Value::Null => Ok(None),
                _ => Ok(Some(!comparison.equal)),
            })
        }
        (Node::Column(index), Node::Constant(value)) => {
            Node::test(move |row| Ok(comparison.apply(column(row, index)?, &value)))
        }
        (left, right) => Node::test(move |row| Ok(comparison.apply(&*left.get(row)?, &*right.get(row)?))),
    };
    Ok(combine(operands, Type::Bool, span, |nodes| {
        node.with_kernel(&nodes, move |sides| kernels::compare(&sides[0], &sides[1], comparison))
    }))
}

pub(super) fn negate(operand: Operand, negated: bool) -> Operand {
    if !negated {
        return operand;
    }
    let span = operand.span;
    let test = |nodes: &[Node], row: &[Value]| Ok(nodes[0].truth(row)?.map(|truth| !truth));
    vectorized(vec![operand], span, test, |vectors| kernels::not(&vectors[0]))
}

/// Compiles `OR` if `decisive` is true, and `AND` otherwise. The right side is skipped if the left side decides.
pub(super) fn connect(left: Operand, right: Operand, decisive: bool, span: Span) -> Bound {
    let operands = vec![left.coerce(Type::Bool)?, right.coerce(Type::Bool)?];
    let test = move |nodes: &[Node], row: &[Value]| decide(nodes.iter().map(|node| node.truth(row)), decisive);
    Ok(vectorized(operands, span, test, move |sides| kernels::connect(sides, decisive)))
}

/// Returns `decisive` as soon as one of `truths` equals it, otherwise NULL if one is NULL, otherwise its opposite.
#[inline]
fn decide(truths: impl IntoIterator<Item = Eval<Option<bool>>>, decisive: bool) -> Eval<Option<bool>> {
    let mut result = Some(!decisive);
    for truth in truths {
        match truth? {
            Some(truth) if truth == decisive => return Ok(Some(decisive)),
            Some(_) => {}
            None => result = None,
        }
    }
    Ok(result)
}

pub(super) fn is_null(operand: Operand) -> Operand {
    let span = operand.span;
    let test = |nodes: &[Node], row: &[Value]| Ok(Some(nodes[0].get(row)?.is_null()));
    vectorized(vec![operand], span, test, |vectors| Some(kernels::is_null(&vectors[0])))
}

/// Tests whether all values of a row are NULL or, if `negated`, whether none is.
pub(super) fn are_members_null(row: Operand, negated: bool) -> Operand {
    let span = row.span;
    condition(vec![row], span, move |nodes, row| {
        Ok(Some(match &*nodes[0].get(row)? {
            Value::Map(members) => members.values().all(|member| member.is_null() != negated),
            other => other.is_null() != negated,
        }))
    })
}

pub(super) fn is(operand: Operand, expected: Option<bool>) -> Bound {
    let span = operand.span;
    Ok(condition(vec![operand.coerce(Type::Bool)?], span, move |nodes, row| Ok(Some(nodes[0].truth(row)? == expected))))
}

/// Compiles `IS NOT DISTINCT FROM` for the columns of two rows.
pub(super) fn not_distinct(mut columns: Vec<Vec<Operand>>, span: Span) -> Bound {
    for column in &mut columns {
        comparable(column, "IS DISTINCT FROM", false, span)?;
    }

    Ok(condition(columns.concat(), span, |nodes, row| {
        decide(
            nodes.chunks(2).map(|pair| Ok(Some(total_order(&*pair[0].get(row)?, &*pair[1].get(row)?).is_eq()))),
            false,
        )
    }))
}

/// Compiles `(a, b) < (1, 2)`, whose columns are `a, 1` and `b, 2`.
pub(super) fn compare_rows(mut columns: Vec<Vec<Operand>>, comparison: Comparison, span: Span) -> Bound {
    for column in &mut columns {
        comparable(column, "a comparison", comparison.needs_order(), span)?;
    }
    if !comparison.needs_order() {
        return Ok(negate(row_in_list(columns, span)?, !comparison.equal));
    }

    Ok(condition(columns.concat(), span, move |nodes, row| {
        for pair in nodes.chunks(2) {
            let a = pair[0].get(row)?;
            let b = pair[1].get(row)?;
            if equal(&a, &b) != Some(true) {
                return Ok(comparison.apply(&a, &b));
            }
        }
        Ok(Some(comparison.equal))
    }))
}

pub(super) fn between(mut operands: Vec<Operand>, span: Span) -> Bound {
    comparable(&mut operands, "BETWEEN", true, span)?;

    let test = |nodes: &[Node], row: &[Value]| {
        let value = nodes[0].get(row)?;
        let bounds = [(&nodes[1], Comparison::AT_LEAST), (&nodes[2], Comparison::AT_MOST)].into_iter();
        decide(bounds.map(|(bound, comparison)| Ok(comparison.apply(&value, &*bound.get(row)?))), false)
    };
    Ok(vectorized(operands, span, test, |vectors| {
        let above = kernels::compare(&vectors[0], &vectors[1], Comparison::AT_LEAST)?;
        let below = kernels::compare(&vectors[0], &vectors[2], Comparison::AT_MOST)?;
        kernels::connect(&[above, below].map(Arc::new), false)
    }))
}

/// Compiles `first IN (rest)`. A long constant list is sorted once and searched by bisection.
pub(super) fn in_list(mut operands: Vec<Operand>, span: Span) -> Bound {
    comparable(&mut operands, "IN", false, span)?;
    let constants: Option<Vec<Value>> = operands[1..].iter().map(|item| item.node.as_constant().cloned()).collect();
    let Some(items) = constants else {
        return Ok(condition(operands, span, |nodes, row| {
            let value = nodes[0].get(row)?;
            decide(nodes[1..].iter().map(|item| Ok(equal(&value, &*item.get(row)?))), true)
        }));
    };
    Ok(in_constants(operands.swap_remove(0), items, span))
}

/// Tests whether a value equals one of at least one item.
fn in_constants(value: Operand, mut items: Vec<Value>, span: Span) -> Operand {
    let absent = if items.iter().any(Value::is_null) { None } else { Some(false) };
    items.sort_by(total_order);

    let is_listed = Arc::new(move |value: &Value| match value {
        Value::Null => None,
        value if contains(&items, value) => Some(true),
        _ => absent,
    });
    let for_row = Arc::clone(&is_listed);

    let test = move |nodes: &[Node], row: &[Value]| Ok(for_row(&*nodes[0].get(row)?));
    vectorized(vec![value], span, test, move |vectors| vectors[0].map(&mut |value| Some(is_listed(value).into())))
}

#[inline]
fn contains(sorted: &[Value], value: &Value) -> bool {
    if sorted.len() <= MAX_SCANNED_ITEMS {
        sorted.iter().any(|item| equal(item, value) == Some(true))
    } else {
        sorted.binary_search_by(|item| total_order(item, value)).is_ok()
    }
}

/// Compiles `(a, b) IN ((1, 2), (3, 4))`, whose columns are `a, 1, 3` and `b, 2, 4`.
pub(super) fn row_in_list(mut columns: Vec<Vec<Operand>>, span: Span) -> Bound {
    for column in &mut columns {
        comparable(column, "IN", false, span)?;
    }
    let rows = columns.first().map_or(1, Vec::len);
    Ok(condition(columns.concat(), span, move |nodes, row| {
        let values = nodes.chunks(rows).map(|column| column[0].get(row)).collect::<Eval<Vec<_>>>()?;
        let is_match = |at: usize| {
            let pairs = nodes.chunks(rows).zip(&values);
            decide(pairs.map(|(column, value)| Ok(equal(value, &*column[at].get(row)?))), false)
        };
        decide((1..rows).map(is_match), true)
    }))
}

/// Compiles `value op ANY(list)` and `value op ALL(list)`.
pub(super) fn quantified(value: Operand, comparison: Comparison, list: Operand, any: bool, span: Span) -> Bound {
    let [list, value] = crate::functions::list::with_item(list, value)?;

    // Clients pass thousands of keys in this form.
    if any
        && Some(comparison) == Comparison::of(&BinaryOperator::Eq)
        && let Some(Value::List(items)) = list.node.as_constant()
        && items.len() > MAX_SCANNED_ITEMS
    {
        return Ok(in_constants(value, items.to_vec(), span));
    }

    Ok(condition(vec![value, list], span, move |nodes, row| {
        let value = nodes[0].get(row)?;
        match &*nodes[1].get(row)? {
            Value::Null => Ok(None),
            Value::List(items) => decide(items.iter().map(|item| Ok(comparison.apply(&value, item))), any),
            other => Err(mismatch(Type::List, other)),
        }
    }))
}

/// Compiles `CASE`. `results` has one more item than `conditions` if there is an `ELSE`.
pub(super) fn case(subject: Option<Operand>, conditions: Vec<Operand>, mut results: Vec<Operand>, span: Span) -> Bound {
    let ty = unify(&mut results, "CASE")?;
    let (arms, has_subject) = (conditions.len(), subject.is_some());
    results.resize(arms + 1, Operand::constant(Value::Null, ty, span));
    let mut tests: Vec<Operand> = subject.into_iter().chain(conditions).collect();
    if has_subject {
        comparable(&mut tests, "CASE", false, span)?;
    } else {
        tests = tests.into_iter().map(|test| test.coerce(Type::Bool)).collect::<Result<_, _>>()?;
    }
    results.append(&mut tests);
    Ok(combine(results, ty, span, |mut results| {
        let inputs = results.clone();
        let mut tests = results.split_off(arms + 1);
        let subject = has_subject.then(|| tests.remove(0));
        let node = Node::call(move |row| {
            let subject = subject.as_ref().map(|subject| subject.get(row)).transpose()?;
            for (test, result) in tests.iter().zip(&results) {
                let truth = match &subject {
                    Some(subject) => equal(subject, &*test.get(row)?),
                    None => test.truth(row)?,
                };
                if truth == Some(true) {
                    return result.eval(row);
                }
            }
            results[arms].eval(row)
        });

        if has_subject {
            return node;
        }
        node.with_kernel(&inputs, move |vectors| kernels::case(&vectors[..=arms], &vectors[arms + 1..]))
    }))
}

pub(super) fn coalesce(mut operands: Vec<Operand>, span: Span) -> Bound {
    let ty = unify(&mut operands, "coalesce")?;
    Ok(combine(operands, ty, span, |nodes| {
        let inputs = nodes.clone();
        let node = Node::call(move |row| {
            let mut values = nodes.iter().map(|node| node.eval(row));
            values.find(|value| !matches!(value, Ok(Value::Null))).unwrap_or(Ok(Value::Null))
        });
        node.with_kernel(&inputs, kernels::coalesce)
    }))
}

pub(super) fn nullif(mut operands: Vec<Operand>, span: Span) -> Bound {
    if operands.len() != 2 {
        return Err(SqlError::new("`nullif` needs two arguments", span));
    }
    let ty = comparable(&mut operands, "nullif", false, span)?;
    Ok(combine(operands, ty, span, |nodes| {
        Node::call(move |row| {
            let value = nodes[0].eval(row)?;
            Ok(if equal(&value, &*nodes[1].get(row)?) == Some(true) { Value::Null } else { value })
        })
    }))
}

/// Compiles `greatest` or `least`. Both skip NULL.
pub(super) fn extreme(mut operands: Vec<Operand>, greatest: bool, span: Span) -> Bound {
    let (name, better) = if greatest { ("greatest", Ordering::Greater) } else { ("least", Ordering::Less) };
    let ty = comparable(&mut operands, name, true, span)?;
    Ok(combine(operands, ty, span, |nodes| {
        Node::call(move |row| {
            let mut best: Cow<'_, Value> = Cow::Owned(Value::Null);
            for node in &nodes {
                let value = node.get(row)?;
                if best.is_null() || order(&value, &best) == Some(better) {
                    best = value;
                }
            }
            Ok(best.into_owned())
        })
    }))
}
