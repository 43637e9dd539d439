//! The `pattern` bolt, which finds sequences of rows with one key.
//!
//! Every row that satisfies the first step starts a partial match. A partial match never branches: it takes the next
//! row that fits and skips the others. A row therefore costs at most a few conditions per partial match.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::{Column, DataType, Value};
use squall_sql::{Expr, StreamSchema};

use super::positive_micros;
use crate::expression::{Rows, check_output, reads_earlier_rows};
use crate::operator::{Operator, OperatorError, OperatorInput, OperatorOptions};
use crate::ordered::{self, Logic, Step};
use crate::transform::timestamp;

const MAX_STEPS: usize = 16;
const MAX_TIMES: u32 = 1_000;
const MAX_PARTIAL: usize = 10_000;

/// Emits a row for each sequence of a key's rows that satisfies the steps in order.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PatternOptions {
    /// The columns that the rows of a match have in common. By default, all rows have one key.
    #[serde(default)]
    pub key: Vec<String>,
    /// Up to 16 steps, in order.
    pub steps: Vec<PatternStep>,
    /// The longest time from the first row of a match to its last, such as `"10m"`.
    #[serde(with = "squall::duration")]
    #[schemars(with = "String")]
    pub within: Duration,
    /// Whether a row can be part of several matches.
    #[serde(default)]
    pub overlap: bool,
    /// The most partial matches of one key, up to 10,000. Beyond it, the oldest becomes a rejected row.
    #[serde(default = "default_max_partial")]
    pub max_partial: usize,
}

const fn default_max_partial() -> usize {
    MAX_PARTIAL
}

/// One step of a pattern.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PatternStep {
    /// The step's name. In this and later steps, `NAME.column` is a column of the last row that the step took.
    pub name: String,
    /// The SQL condition that a row must satisfy.
    pub when: String,
    /// The number of rows that the step needs, up to 1,000. Defaults to 1.
    pub times: Option<u32>,
    /// The number of rows that the step takes at most while it waits for the next step. Defaults to `times`.
    pub max_times: Option<u32>,
    /// Whether the match requires that no such row comes: before the next step, or until `within` has passed.
    #[serde(default)]
    pub absent: bool,
}

impl PatternStep {
    /// Creates a step that needs one row.
    pub fn new(name: impl Into<String>, when: impl Into<String>) -> Self {
        Self { name: name.into(), when: when.into(), times: None, max_times: None, absent: false }
    }
}

impl PatternOptions {
    /// Creates options for matches that do not overlap.
    pub fn new(key: impl IntoIterator<Item = impl Into<String>>, steps: Vec<PatternStep>, within: Duration) -> Self {
        let key = key.into_iter().map(Into::into).collect();
        Self { key, steps, within, overlap: false, max_partial: default_max_partial() }
    }

    fn stages(&self, input: &OperatorInput<'_>) -> Result<Vec<Stage>, OperatorError> {
        let require = OperatorError::require;
        require((1..=MAX_STEPS).contains(&self.steps.len()), "steps", "a pattern needs 1 to 16 steps")?;
        let (mut stages, mut names) = (Vec::<Stage>::new(), Vec::new());
        for (index, step) in self.steps.iter().enumerate() {
            let option = |key: &str| format!("steps.{index}.{key}");
            let is_legal = step.name.starts_with(|it: char| it.is_ascii_alphabetic())
                && step.name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
            require(is_legal, &option("name"), "use ASCII letters, digits and _, starting with a letter")?;
            let is_new = self.steps[..index].iter().all(|it| !it.name.eq_ignore_ascii_case(&step.name));
            require(is_new, &option("name"), "an earlier step has this name")?;
            names.extend((!step.absent).then_some(step.name.as_str()));
            let when = Rows { input, rows: &names }.compile(&option("when"), &step.when, Some(DataType::Bool))?;
            if step.absent {
                let is_counted = step.times.or(step.max_times).is_some();
                require(!is_counted, &option("absent"), "an absent step cannot have `times` or `max_times`")?;
                let first = || {
                    OperatorError::new(option("absent"), "the first step cannot be absent; use an alert with `no_data`")
                };
                stages.last_mut().ok_or_else(first)?.forbidden.push(when);
                continue;
            }
            let min = step.times.unwrap_or(1);
            let max = step.max_times.unwrap_or(min);
            require((1..=MAX_TIMES).contains(&min), &option("times"), "`times` must be from 1 to 1000")?;
            require(
                (min..=MAX_TIMES).contains(&max),
                &option("max_times"),
                "`max_times` must be from `times` to 1000",
            )?;
            let is_last = index + 1 == self.steps.len();
            require(
                !is_last || max == min,
                &option("max_times"),
                "a match ends at its last step's `times`; remove `max_times`",
            )?;
            stages.push(Stage { when, min, max, forbidden: Vec::new() });
        }
        Ok(stages)
    }
}

impl OperatorOptions for PatternOptions {
    const TYPE: &'static str = "pattern";

    fn plan(&self, input: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
        let (key, stages) = (input.key(&self.key)?, self.stages(input)?);
        let is_valid = (1..=MAX_PARTIAL).contains(&self.max_partial);
        OperatorError::require(is_valid, "max_partial", "`max_partial` must be from 1 to 10000")?;
        let source = &input.schema.columns;
        let others: Vec<_> = (0..source.len()).filter(|column| !key.contains(column)).collect();
        let mut columns: Vec<_> = key.iter().map(|column| source[*column].clone()).collect();
        columns.extend(["started_at", "at"].map(|name| Column::new(name, DataType::Timestamp)));
        let names = self.steps.iter().filter(|step| !step.absent).map(|step| step.name.as_str());
        for (name, stage) in names.clone().zip(&stages) {
            let column = |it: &Column| Column::new(format!("{name}_{}", it.name), it.data_type);
            columns.extend(others.iter().map(|index| column(&source[*index])));
            columns.extend((stage.max > 1).then(|| Column::new(format!("{name}_rows"), DataType::Int)));
        }
        check_output("steps", &columns)?;
        let mut output = StreamSchema::new(columns);
        if input.schema.event_time.is_some() {
            output = output.with_event_time(key.len() + 1);
        }
        let within = positive_micros("within", self.within)?;
        let Self { overlap, max_partial, .. } = *self;
        let pattern = Pattern { stages, others, width: source.len(), within, overlap, max_partial };
        Ok(ordered::operator(pattern, input, key, output, &format!("pattern {}", Vec::from_iter(names).join(" "))))
    }
}

/// A step that takes rows, with the absent steps that follow it.
struct Stage {
    when: Expr,
    min: u32,
    max: u32,
    forbidden: Vec<Expr>,
}

struct Pattern {
    stages: Vec<Stage>,
    /// The input columns that are not part of the key.
    others: Vec<usize>,
    width: usize,
    within: i64,
    overlap: bool,
    max_partial: usize,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct State {
    /// The number of the key's next row.
    next_row: u64,
    /// The partial matches, oldest first.
    partials: Vec<Partial>,
}

#[derive(Default, Serialize, Deserialize)]
struct Partial {
    started_at: i64,
    /// The number of rows that each stage has taken, up to the current stage.
    counts: Vec<u32>,
    /// The last row of each of those stages, one after the other.
    values: Vec<Value>,
    /// The numbers of all rows taken, in ascending order.
    rows: Vec<u64>,
}

/// The effect of a row on a partial match.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Skip,
    Repeat,
    Advance,
    Cancel,
}

impl Pattern {
    fn effect(&self, partial: &Partial, row: &[Value], scratch: &mut Vec<Value>) -> Result<Effect, String> {
        scratch.clear();
        let mut holds = |expr: &Expr| {
            if scratch.is_empty() && reads_earlier_rows(expr, self.width) {
                scratch.extend(row.iter().chain(&partial.values).cloned());
                scratch.resize((self.stages.len() + 1) * self.width, Value::Null);
            }
            expr.test(if scratch.is_empty() { row } else { scratch }).map_err(|error| error.to_string())
        };
        let current = partial.counts.last().map(|count| (&self.stages[partial.counts.len() - 1], *count));
        let is_satisfied = current.is_none_or(|(stage, count)| count >= stage.min);
        if let Some(next) = self.stages.get(partial.counts.len()).filter(|_| is_satisfied)
            && holds(&next.when)?
        {
            return Ok(Effect::Advance);
        }
        let Some((stage, count)) = current else { return Ok(Effect::Skip) };
        for forbidden in stage.forbidden.iter().filter(|_| is_satisfied) {
            if holds(forbidden)? {
                return Ok(Effect::Cancel);
            }
        }
        Ok(if count < stage.max && holds(&stage.when)? { Effect::Repeat } else { Effect::Skip })
    }

    /// Returns `true` if the partial match has all the rows that it needs.
    fn is_full(&self, partial: &Partial) -> bool {
        let last = self.stages.len() - 1;
        partial.counts.get(last).is_some_and(|count| *count >= self.stages[last].min)
    }

    fn ends_with_absence(&self) -> bool {
        self.stages.last().is_some_and(|stage| !stage.forbidden.is_empty())
    }

    fn complete(&self, state: &mut State, index: usize, at: i64, step: &mut Step<'_>) {
        let done = state.partials.remove(index);
        step.output.extend_from_slice(step.key);
        step.output.extend([timestamp(done.started_at), timestamp(at)]);
        for ((stage, row), count) in self.stages.iter().zip(done.values.chunks_exact(self.width)).zip(&done.counts) {
            step.output.extend(self.others.iter().map(|column| row[*column].clone()));
            step.output.extend((stage.max > 1).then_some(Value::Int((*count).into())));
        }
        if !self.overlap {
            state.partials.retain(|it| it.rows.iter().all(|row| done.rows.binary_search(row).is_err()));
        }
    }

    /// Removes the oldest partial matches beyond the limit, and rejects the row of each one's first step.
    fn evict(&self, state: &mut State, step: &mut Step<'_>) {
        let excess = state.partials.len().saturating_sub(self.max_partial);
        *step.count += excess as u64;

        for mut evicted in state.partials.drain(..excess) {
            let reason = format!(
                "the partial match of this row was evicted, because its key has more than {}; add a column to `key`, \
                 or shorten `within`",
                self.max_partial
            );
            evicted.values.truncate(self.width);
            step.rejected.push((evicted.values, reason));
        }
    }
}

impl Partial {
    fn apply(&mut self, effect: Effect, row: &[Value], number: u64) {
        match (effect, self.counts.last_mut()) {
            (Effect::Advance, _) => self.counts.push(1),
            (Effect::Repeat, Some(count)) => {
                *count += 1;
                self.values.truncate(self.values.len() - row.len());
            }
            _ => return,
        }
        self.values.extend_from_slice(row);
        self.rows.push(number);
    }
}

impl Logic for Pattern {
    type State = State;

    const COUNTER: &'static str = "evicted";
    const MATCHES_ROWS: bool = true;

    fn row(&self, state: &mut State, row: &[Value], time: i64, step: &mut Step<'_>) -> Result<(), String> {
        // All conditions run before any change, so that an error leaves the state as it was.
        let effects = state.partials.iter().map(|partial| self.effect(partial, row, step.scratch));
        let mut effects = effects.collect::<Result<Vec<_>, _>>()?;
        let new = Partial { started_at: time, ..Partial::default() };
        if self.effect(&new, row, step.scratch)? == Effect::Advance {
            state.partials.push(new);
            effects.push(Effect::Advance);
        }
        let (mut effects, number) = (effects.into_iter(), state.next_row);
        state.next_row += 1;
        state.partials.retain_mut(|partial| {
            let effect = effects.next().unwrap_or(Effect::Skip);
            partial.apply(effect, row, number);
            effect != Effect::Cancel
        });
        while let Some(index) = state.partials.iter().position(|it| !self.ends_with_absence() && self.is_full(it)) {
            self.complete(state, index, time, step);
        }
        self.evict(state, step);
        Ok(())
    }

    fn is_empty(&self, state: &State) -> bool {
        state.partials.is_empty()
    }

    fn deadline(&self, state: &State) -> Option<i64> {
        Some(state.partials.first()?.started_at + self.within)
    }

    fn expire(&self, state: &mut State, at: i64, step: &mut Step<'_>) {
        if self.is_full(&state.partials[0]) {
            self.complete(state, 0, at, step);
        } else {
            state.partials.remove(0);
        }
    }
}
