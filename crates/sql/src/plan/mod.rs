//! The query planner: checks a `SELECT` against a [`Catalog`] and splits it into bolts.
//!
//! The binder turns the syntax into a tree of logical `nodes`, and applies the logical `rules` as it adds each one. The
//! tree is then lowered to physical nodes, which the physical rules adapt to the query's readers. The planner only
//! describes the work. The `squall-operators` crate runs each physical node as a bolt.

mod answer;
mod array_query;
mod arrival;
mod boundary;
mod calls;
mod changelog;
mod clauses;
mod clock;
mod column_ranges;
mod context;
mod corrections;
mod definitions;
mod dependence;
mod desugar;
mod dialects;
mod differences;
mod domain;
mod entries;
mod expand;
mod explain;
mod flink;
mod floats;
mod frames;
mod from;
mod group;
mod inherited_order;
mod item_block;
mod join;
mod json_null;
mod key_ranges;
mod lookup;
mod names;
mod nodes;
mod over;
#[doc(hidden)]
pub mod physical;
mod planner;
mod predicate;
mod proctime;
mod query;
mod reads;
mod relation;
mod released;
mod removals;
mod repeated_keys;
mod rules;
mod schema;
mod select;
mod shares;
mod spans;
mod state_version;
mod subquery;
mod supported;
mod temporal;
mod traces;
mod transform;
mod unnest;
mod values;
mod volatile;
mod walk;
mod window;
mod windowing;
mod zip;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use sqlparser::tokenizer::Span;

pub use schema::{Catalog, StreamSchema};
use traces::Traces;

use crate::front::ParsedQuery;
use crate::{Expr, SqlError};
use physical::{Demand, PhysicalPlan, Presentation, Request, Step};
use planner::Planner;

/// A name and its byte range in a query.
type Mention = (String, Option<Range<usize>>);

/// Returns the streams and tables that a query reads, each with the byte range of its first mention.
///
/// The query is not checked further, so this works before the inputs' columns are known.
///
/// # Errors
/// Fails if the text does not parse as one query.
pub fn inputs(sql: &str) -> Result<Vec<Mention>, SqlError> {
    let inputs = ParsedQuery::parse(sql)?.inputs();
    Ok(inputs.into_iter().map(|(name, span)| (name, crate::front::byte_range(span, sql))).collect())
}

/// Checks a query and plans it.
///
/// # Errors
/// Returns every error found, in the order of the text.
pub fn plan(sql: &str, catalog: &Catalog) -> Result<Query, Vec<SqlError>> {
    ParsedQuery::parse(sql).map_err(|error| vec![error])?.plan(catalog)
}

impl ParsedQuery {
    /// Returns the streams and tables that the query reads, each with the place of its first mention.
    ///
    /// The query is not checked further, so this works before the inputs' columns are known.
    pub fn inputs(&self) -> Vec<(String, Span)> {
        let mut inputs: Vec<(String, _)> = Vec::new();
        for name in names::mentioned(&self.tree) {
            if inputs.iter().all(|(known, _)| *known != name.text) {
                inputs.push((name.text, name.span));
            }
        }
        inputs
    }

    /// Checks the query and plans it.
    ///
    /// # Errors
    /// Returns every error found, in the order of the text.
    pub fn plan(&self, catalog: &Catalog) -> Result<Query, Vec<SqlError>> {
        let Some(Request { parameters, .. }) = &self.request else { return plan_parsed(self, catalog) };
        let mut catalog = catalog.clone();
        catalog.env.functions.parameters = parameters.clone();

        // A parameter's first use gives it a type, which the earlier parts of the plan may depend on.
        if parameters.has_unbound() {
            plan_parsed(self, &catalog)?;
            catalog.env.functions.parameters = parameters.with_types();
        }
        plan_parsed(self, &catalog)
    }
}

fn plan_parsed(parsed: &ParsedQuery, catalog: &Catalog) -> Result<Query, Vec<SqlError>> {
    let mut query = parsed.tree.clone();
    let taken = parsed.request.as_ref().map_or_default(|request| request.take_clauses(&mut query, &catalog.env));
    crate::shadowing::qualify(&mut query, &catalog.env.functions);
    differences::warn(&query, &catalog.env);
    let compares_with_arrival = differences::compares_with_arrival(&query, &catalog.env);
    let plan_form = |query, catalog: &Catalog| {
        plan_rewritten(parsed, query, &taken, catalog).map(|planned| Query { compares_with_arrival, ..planned })
    };

    boundary::warn(&query, catalog);
    flink::note_differences(&query, &catalog.env);
    flink::rewrite(&mut query, &catalog.env).map_err(|error| vec![error])?;
    dialects::rewrite(&mut query, &catalog.env.functions);

    let with_random = volatile::resolve_random(&mut query, catalog);
    let catalog = with_random.as_ref().unwrap_or(catalog);

    // The clock is a row's arrival time wherever that is valid, because a replay can repeat it.
    let plan_clock = |query: &sqlparser::ast::Query, catalog: &Catalog| {
        plan_form(query.clone(), catalog).or_else(|errors| {
            let Some((query, catalog)) = volatile::with_current_time(query, catalog) else { return Err(errors) };
            plan_form(query, &catalog).map_err(|others| fewer(errors, others))
        })
    };
    let plan_flink_time = || {
        let (query, catalog) = volatile::with_flink_time(&query, catalog);
        plan_clock(&query, &catalog)
    };

    if catalog.env.functions.has_flink_time {
        return plan_flink_time();
    }
    match plan_clock(&query, catalog) {
        Err(errors) if catalog.env.is_flink() => plan_flink_time().map_err(|others| fewer(errors, others)),
        planned => planned,
    }
}

/// Returns the errors of the form of a query that is nearer to being valid.
fn fewer(earlier: Vec<SqlError>, later: Vec<SqlError>) -> Vec<SqlError> {
    if later.len() <= earlier.len() { later } else { earlier }
}

fn plan_rewritten(
    parsed: &ParsedQuery,
    mut query: sqlparser::ast::Query,
    taken: &Presentation,
    catalog: &Catalog,
) -> Result<Query, Vec<SqlError>> {
    proctime::resolve(&mut query, catalog).map_err(|error| vec![error])?;

    let mut catalog = catalog.clone();
    catalog.env.functions.is_in_query = true;
    catalog.env.functions.rules = catalog.env.rules().for_query();
    repeated_keys::separate(&mut query, catalog.env.rules());

    let mut planner = Planner::new(parsed, &catalog);
    let Some(branch) = planner.query(&query, None) else { return planner.into_query(None) };
    let (branch, presentation) = planner.present(branch, taken);

    let traces = Traces::of(&branch.plan, &presentation, &query);
    let last_line = presentation.explain(&branch.plan.columns);
    let planned = planner.into_query(Some(branch))?;
    Ok(Query { explanation: last_line + &planned.explanation, presentation, traces, ..planned })
}

/// A planned query.
#[derive(Clone)]
pub struct Query {
    /// The nodes before they are adapted to the query's readers. Their rows have no weights yet.
    plan: PhysicalPlan,
    output: StreamSchema,
    /// The input streams, each with the columns that the query reads.
    streams: BTreeMap<String, BTreeSet<usize>>,
    tables: BTreeSet<String>,
    timed_by_arrival: BTreeSet<String>,
    ignores_order: bool,
    presentation: Presentation,
    has_open_windows: bool,
    compares_with_arrival: bool,
    explanation: String,
    removal_steps: removals::RemovalSteps,
    traces: Traces,
}

impl Query {
    /// Returns the schema of the results. Add it to a catalog to query them in turn.
    pub fn output(&self) -> &StreamSchema {
        &self.output
    }

    /// Returns the nodes before they are adapted to the query's readers. Their rows have no weights yet.
    #[doc(hidden)]
    pub fn lowered(&self) -> &PhysicalPlan {
        &self.plan
    }

    /// Returns the plan that runs the query for readers with this demand.
    #[doc(hidden)]
    pub fn physical(&self, demand: Demand) -> PhysicalPlan {
        let mut plan = self.plan.clone();
        rules::choose_emit(&mut plan, demand);
        rules::combine(&mut plan);
        rules::add_weights(&mut plan);

        plan
    }

    /// Returns the same query, in which a window that gets more rows after idleness has closed it replaces its result.
    /// `retracts` tells whether an input stream comes from such a query, although the catalog lists it as append-only.
    ///
    /// A result that only appended now [has changes](StreamSchema::has_changes). Returns `None` if results would have
    /// to be removed from another window, a join with a time bound, `OVER` by time or a user-defined function.
    pub fn with_retractions(&self, retracts: impl Fn(&str) -> bool) -> Option<Self> {
        let mut query = self.clone();

        if rules::retract_windows(&mut query.plan, retracts)? {
            let output = &mut query.output;
            let keys = std::mem::take(&mut output.row_keys);
            output.set_changelog(&query.plan.nodes.last()?.output, keys);
            output.event_time = None;
            output.window.clear();
        }

        Some(query)
    }

    /// Returns the names of the streams that the query reads.
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        self.streams.keys().map(String::as_str)
    }

    /// Returns the names of the tables that the query reads.
    pub fn tables(&self) -> impl Iterator<Item = &str> {
        self.tables.iter().map(String::as_str)
    }

    /// Returns `true` if a window uses the time of arrival of the stream `input`, which must then be its event time.
    pub fn is_timed_by_arrival(&self, input: &str) -> bool {
        self.timed_by_arrival.contains(input)
    }

    /// Returns `true` if the query ends with an `ORDER BY` that has no effect, because it cannot sort by time.
    pub fn ignores_order(&self) -> bool {
        self.ignores_order
    }

    /// Returns the last node of an ad hoc query's plan.
    #[doc(hidden)]
    pub fn presentation(&self) -> &Presentation {
        &self.presentation
    }

    /// Returns `true` if the query has windows over a source without an event time. They never close.
    pub fn has_open_windows(&self) -> bool {
        self.has_open_windows
    }

    /// Returns `true` if the query compares a value with `now()`, but does not
    /// [follow the clock](crate::Environment::follow_clock). It then tests each row only once.
    pub fn compares_with_arrival(&self) -> bool {
        self.compares_with_arrival
    }

    /// Returns the plan as indented lines, with the state that each operator keeps.
    pub fn explain(&self) -> &str {
        &self.explanation
    }

    /// Returns the steps that an edit must keep, if the query's readers apply its removals.
    pub fn removal_steps(&self) -> &physical::RemovalSteps {
        &self.removal_steps
    }

    /// Returns the values of the inputs that the query orders or subscripts.
    #[doc(hidden)]
    pub fn traces(&self) -> &Traces {
        &self.traces
    }

    /// Returns `true` if the query has keyed state: it aggregates, ranks or joins two streams.
    pub fn is_stateful(&self) -> bool {
        self.plan.nodes.iter().any(|node| node.keys > 0)
    }

    /// Returns `true` if the results are in the order of each input split.
    pub fn keeps_order(&self) -> bool {
        !self.is_stateful()
    }

    /// Returns the columns of the stream `input` that the query reads. The others may be null.
    pub fn used_columns(&self, input: &str) -> BTreeSet<usize> {
        self.streams.get(input).cloned().unwrap_or_default()
    }

    /// Returns `true` if a result can depend on a column of the stream `input`. A [used](Self::used_columns) column may
    /// only be selected by a subquery, and dropped later.
    pub fn depends_on(&self, input: &str, column: usize) -> bool {
        self.plan.nodes.iter().filter(|node| node.reads_stream(input)).any(|node| {
            let computed = Vec::from_iter(node.transform.steps.iter().flat_map(Step::items));
            node.transform.items.iter().chain(&computed).any(|item| item.columns().contains(&column))
        })
    }

    /// Returns a condition on the rows of the stream `input`. The query ignores rows for which it is `Ok(false)`, so a
    /// source may drop them early.
    pub fn filter(&self, input: &str) -> Option<Expr> {
        let readers: Vec<_> = self.plan.nodes.iter().filter(|node| node.reads_stream(input)).collect();
        match readers.as_slice() {
            [node] => match node.transform.steps.first() {
                Some(Step::Filter(condition)) if condition.batch_functions().next().is_none() => {
                    Some(condition.clone())
                }
                _ => None,
            },
            _ => None,
        }
    }
}

impl fmt::Debug for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stages: Vec<_> = self.plan.nodes.iter().map(|node| node.role).collect();
        f.debug_struct("Query").field("stages", &stages).field("output", &self.output).finish_non_exhaustive()
    }
}
