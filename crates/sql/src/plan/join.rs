//! Binds joins.

use sqlparser::ast::{self, Ident, JoinConstraint, JoinOperator, Spanned};
use sqlparser::tokenizer::Span;

use super::clauses::{idents, unparenthesized, unsupported};
use super::from::{Factor, Place, Rows};
use super::nodes::{self, Kind, Plan, Strategy};
use super::physical::{Item, JoinKind};
use super::planner::{Branch, Outer, Planner, error};
use super::predicate::{Predicate, conjuncts, template};
use super::relation::{Field, Relation, Visibility, as_name};
use super::{rules, subquery, temporal};
use crate::Nominal;
use crate::front::build::{self, binary, operand as c};
use crate::front::{ASOF_JOIN, NOW};
use crate::{Scope, SqlError};
use squall_types::DataType;

/// The two columns of each name in `USING`, as positions in the joined row.
type Using = Vec<(usize, usize)>;

/// The time after `FOR SYSTEM_TIME AS OF`.
enum AsOf {
    /// The time at which the left row is processed.
    Now,
    /// The left side's event time.
    Column(usize),
}

/// Returns the kind of a join, whether its sides are swapped, and its condition.
fn kind(operator: &JoinOperator) -> Option<(JoinKind, bool, &JoinConstraint)> {
    Some(match operator {
        JoinOperator::Join(on) | JoinOperator::Inner(on) | JoinOperator::CrossJoin(on) => (JoinKind::Inner, false, on),
        JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (JoinKind::Left, false, on),
        JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (JoinKind::Left, true, on),
        JoinOperator::FullOuter(on) => (JoinKind::Full, false, on),
        _ => return None,
    })
}

fn marks_asof_join(condition: &ast::Expr) -> bool {
    as_name(condition).is_some_and(|name| name[0].value == ASOF_JOIN)
}

/// Returns `true` for an inner join whose sides can be swapped.
pub(super) fn is_symmetric(operator: &JoinOperator) -> bool {
    match kind(operator) {
        Some((JoinKind::Inner, _, JoinConstraint::On(on))) => !marks_asof_join(conjuncts(on)[0]),
        other => matches!(other, Some((JoinKind::Inner, ..))),
    }
}

/// Joins `right` with `left`, and returns the columns in their written order.
fn swapped_join(left: Plan, right: Plan, kind: JoinKind, predicates: &[Predicate]) -> Plan {
    let (width, other) = (left.width(), right.width());
    let swapped = |column: usize| column.checked_sub(width).unwrap_or(other + column);
    let predicates = predicates.iter().map(|predicate| predicate.remap(&swapped)).collect();
    nodes::select(rules::join(right, left, kind, predicates), (0..width + other).map(swapped))
}

/// Puts one column for each name in `USING` first. The two columns behind it then need a qualifier.
fn merge(rows: &mut Rows, using: &Using, kind: JoinKind, is_swapped: bool) -> Result<(), SqlError> {
    let (plan, fields) = (&rows.plan, &mut rows.relation.fields);
    let (mut items, mut merged) = (Vec::new(), Vec::new());
    for &(left, right) in using {
        let mut field = Field { narrow: fields[left].narrow, ..Field::new("", fields[left].column.clone()) };
        let nominal = Nominal::common([left, right].map(|it| (plan.columns[it].data_type, fields[it].nominal)));
        let item = if kind == JoinKind::Full || plan.columns[left].data_type != plan.columns[right].data_type {
            let mut either = build::call("coalesce", [c(0), c(1)]);
            if plan.times[left].local && plan.times[right].local {
                either = build::to(either, plan.columns[left].data_type);
            }
            let either = template(&either, &[plan.typed(left), plan.typed(right)])?;
            field.column.data_type = either.data_type();
            either.into()
        } else {
            Item::Column(if is_swapped { right } else { left })
        };
        if field.column.data_type != DataType::Float {
            field.nominal = nominal;
        }

        [left, right].into_iter().for_each(|column| fields[column].visibility = Visibility::Qualified);
        items.push((item, field.column.clone()));
        merged.push(field);
    }
    items.extend((0..).map(Item::Column).zip(plan.columns.iter().cloned()));
    fields.splice(..0, merged);
    // A merged column identifies the left side's window only if every result has a left row.
    let has_left = kind != JoinKind::Full && !is_swapped;
    let shifted =
        |column: usize| using.iter().position(|it| has_left && it.0 == column).unwrap_or(using.len() + column);
    for (identifying, all) in &mut rows.window_columns {
        identifying.iter_mut().chain(all).for_each(|column| *column = shifted(*column));
    }
    rows.windowing.iter_mut().for_each(|windowing| windowing.time += using.len());
    rows.set_plan(Kind::Project(rows.plan.clone(), items).plan());
    Ok(())
}

impl Planner<'_> {
    pub(super) fn join(&mut self, mut rows: Rows, factor: &ast::TableFactor, operator: &JoinOperator) -> Option<Rows> {
        let span = self.with_keyword("JOIN", factor.span());
        let Some((kind, is_swapped, constraint)) = kind(operator) else {
            return self
                .fail(unsupported("this kind of join", span).help("use JOIN, LEFT JOIN, RIGHT JOIN or FULL JOIN"));
        };
        if *constraint == JoinConstraint::None && !matches!(operator, JoinOperator::CrossJoin(_)) {
            return self.fail(error("a join needs an ON condition", span).help("write ON a.key = b.key"));
        }
        let (Factor { rows: right, as_of }, lateral) = match factor {
            ast::TableFactor::UNNEST { .. } if !is_swapped => {
                return self.join_list(rows, factor, (kind, constraint), span);
            }
            ast::TableFactor::Derived { lateral: true, subquery, alias, sample: None } => {
                let branch = self.subquery(subquery, Some(Outer { relation: &rows.relation, plan: &rows.plan }))?;
                (
                    Factor { rows: self.aliased(Rows::of_branch(&branch, ""), alias.as_ref())?, as_of: None },
                    Some(branch),
                )
            }
            _ => (self.factor(factor, Place::Joined)?, None),
        };
        let is_taken = |new: &&Field| {
            !new.qualifier.is_empty() && rows.relation.fields.iter().any(|it| it.qualifier == new.qualifier)
        };
        if let Some(field) = right.relation.fields.iter().find(is_taken) {
            let message = format!("the name {:?} appears twice in FROM", field.qualifier);
            return self.fail(error(message, factor.span()).help("give each side an alias with AS"));
        }
        let (left, width, is_table) =
            (rows.plan.clone(), rows.plan.width(), matches!(right.plan.kind, Kind::Table(..)));
        if (is_swapped || kind == JoinKind::Full) && (is_table || as_of.is_some() || lateral.is_some()) {
            let help = "a table, LATERAL and FOR SYSTEM_TIME need JOIN or LEFT JOIN";
            return self.fail(unsupported("this kind of join", span).help(help));
        }
        let using = self.using(constraint, [&mut rows.relation, &mut right.relation.clone()])?;
        self.note_used(&right.relation);
        rows.relation.fields.extend(right.relation.fields);
        let shifted = |columns: Vec<usize>| columns.into_iter().map(|column| width + column).collect();
        rows.window_columns.extend(right.window_columns.into_iter().map(|(a, b)| (shifted(a), shifted(b))));
        rows.is_nested |= right.is_nested;
        let predicates = self.condition(constraint, &using, &mut rows.relation, span);
        let plan = match (as_of.filter(|_| !is_table), lateral) {
            (Some(time), _) => {
                let joined = match self.as_of(time, &mut rows.relation, &left)? {
                    AsOf::Now => temporal::join_current([left, right.plan], kind, predicates, span),
                    AsOf::Column(time) => temporal::join_version([left, right.plan], kind, time, predicates, span),
                };
                self.check(joined)?
            }
            (None, Some(branch)) => self.check(lateral_join(left, &branch, kind, predicates, span))?,
            (None, None) if matches!(constraint, JoinConstraint::On(on) if marks_asof_join(conjuncts(on)[0])) => {
                self.check(temporal::join_asof([left, right.plan], kind, predicates, span))?
            }
            (None, None) if is_swapped || matches!(left.kind, Kind::Table(..)) => {
                swapped_join(left, right.plan, kind, &predicates)
            }
            (None, None) => rules::join(left, right.plan, kind, predicates),
        };
        match &plan.kind {
            Kind::Join(.., nodes::Join { strategy: Strategy::Interval { lower, upper, .. }, .. }) if lower > upper => {
                self.report(error("no rows can match: the join's time range is empty", span));
            }
            Kind::Join(.., nodes::Join { strategy: Strategy::Lookup | Strategy::Interval { .. }, .. }) => {}
            _ => rows.is_nested = true,
        }
        rows.set_plan(self.within_limit(plan, span)?);
        if !using.is_empty() {
            self.check(merge(&mut rows, &using, kind, is_swapped))?;
        }
        Some(rows)
    }

    /// Joins each row with the elements of its list.
    fn join_list(
        &mut self,
        mut rows: Rows,
        factor: &ast::TableFactor,
        (kind, constraint): (JoinKind, &JoinConstraint),
        span: Span,
    ) -> Option<Rows> {
        let is_unconditional = match constraint {
            JoinConstraint::On(on) => {
                matches!(unparenthesized(on), ast::Expr::Value(it) if it.value == ast::Value::Boolean(true))
            }
            JoinConstraint::None => true,
            _ => return self.fail(unsupported("USING or NATURAL with UNNEST", span).help("write ON")),
        };
        if kind != JoinKind::Inner && !(kind == JoinKind::Left && is_unconditional) {
            return self.fail(error("an outer join with UNNEST must be LEFT JOIN ... ON true", span));
        }
        self.unnest(&mut rows, factor, kind == JoinKind::Left)?;
        if !is_unconditional {
            let predicates = self.condition(constraint, &Using::new(), &mut rows.relation, span);
            rows.set_plan(rules::filter(rows.plan.clone(), predicates, None));
        }
        Some(rows)
    }

    /// Resolves the names in `USING`, or the common names of a natural join.
    fn using(&mut self, constraint: &JoinConstraint, [left, right]: [&mut Relation; 2]) -> Option<Using> {
        let names: Vec<Vec<Ident>> = match constraint {
            JoinConstraint::On(_) | JoinConstraint::None => Vec::new(),
            JoinConstraint::Using(names) => names.iter().map(idents).collect(),
            JoinConstraint::UsingAlias(_, alias) => return self.fail(unsupported("an alias after USING", alias.span)),
            JoinConstraint::Natural => {
                let is_listed = |field: &&Field| field.visibility == Visibility::Listed;
                let names =
                    left.fields.iter().filter(is_listed).map(|it| vec![Ident::with_quote('"', &it.column.name)]);
                names.filter(|name| right.matches(name).iter().any(|it| is_listed(&&right.fields[*it]))).collect()
            }
        };
        let width = left.fields.len();
        let using = names.iter().map(|name| Ok((left.column(name)?.0, width + right.column(name)?.0))).collect();
        self.note_used(right);
        self.check(using)
    }

    /// Binds a join's condition. After an error, the columns are still known and the rest of the query can be checked.
    fn condition(&mut self, on: &JoinConstraint, using: &Using, joined: &mut Relation, span: Span) -> Vec<Predicate> {
        let (env, names) = (&self.catalog.env, joined.clone());
        let equal = |&(a, b): &(usize, usize)| {
            let columns = [a, b].map(|column| (column, names.fields[column].column.data_type));
            if let Some(zone) = env.local_zone() {
                zone.refuse_mixed("USING", columns.map(|(at, it)| (it, crate::Scope::is_local(&names, at))), span)?;
            }
            let equality = Predicate::template(&binary(c(0), ast::BinaryOperator::Eq, c(1)), &columns);
            equality.map_err(|error| SqlError { span: Some(span), ..error })
        };
        let parts = if let JoinConstraint::On(on) = on { rules::conjuncts_with_keys(on, env) } else { Vec::new() };
        let parts = parts.iter().filter(|part| !marks_asof_join(part));
        let bound = parts.map(|part| Predicate::bind(part, joined, env, &|it| names.canonical(it)));
        bound.chain(using.iter().map(equal)).filter_map(|predicate| self.check(predicate)).collect()
    }

    /// Resolves the time after `FOR SYSTEM_TIME AS OF`.
    fn as_of(&mut self, time: &ast::Expr, joined: &mut Relation, left: &Plan) -> Option<AsOf> {
        if as_name(time).is_some_and(|name| name[0].value == NOW) {
            return Some(AsOf::Now);
        }
        let column = self.check(as_name(time).map(|name| joined.column(name)).transpose())?.map(|(column, _)| column);
        match column.and_then(|column| Some((column, *left.times.get(column)?))) {
            Some((column, role)) if role.is_event_time() => Some(AsOf::Column(column)),
            Some((_, role)) if role.arrival || role.processing => Some(AsOf::Now),
            _ => {
                let refused = error("FOR SYSTEM_TIME needs the event time of the left side", time.span());
                self.fail(refused.help("to join the current rows of an updating result, write AS OF proctime()"))
            }
        }
    }
}

fn lateral_join(left: Plan, branch: &Branch, kind: JoinKind, on: Vec<Predicate>, span: Span) -> Result<Plan, SqlError> {
    let correlation = subquery::correlation(branch, left.width(), left.width());
    if branch.unmatched.is_none() {
        return Ok(rules::join(left, branch.plan.clone(), kind, [correlation, on].concat()));
    }
    let is_trivial =
        |predicate: &Predicate| predicate.test.as_constant().and_then(squall_types::Value::as_bool) == Some(true);
    if kind == JoinKind::Left && !on.iter().all(is_trivial) {
        return Err(error("a LEFT JOIN with a lateral aggregate needs ON true", span));
    }
    let plan = subquery::left_join(left, branch, correlation)?;
    Ok(Kind::Filter(plan, on.into_iter().map(|predicate| predicate.test).collect()).plan())
}
