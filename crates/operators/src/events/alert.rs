//! The `alert` bolt, which turns a condition over a key's rows into episodes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use squall::{AlertList, Column, DataType, Value};
use squall_sql::{Expr, StreamSchema};
use xxhash_rust::xxh3::xxh3_128;

use super::{micros, positive_micros};
use crate::expression::{Rows, check_output, reads_earlier_rows};
use crate::operator::{Operator, OperatorError, OperatorInput, OperatorOptions};
use crate::ordered::{self, Logic, Silence, Step};
use crate::transform::timestamp;

/// Emits a `firing` row when a condition starts to hold for a key, and a `resolved` row when it ends.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AlertOptions {
    /// The columns that identify the monitored thing, such as a device. By default, all rows have one key.
    #[serde(default)]
    pub key: Vec<String>,
    /// The SQL condition that raises the alert. `previous.NAME` is a column of the key's previous row.
    pub when: Option<String>,
    /// The SQL condition that resolves the alert. Defaults to `NOT when`.
    pub clear: Option<String>,
    /// The time for which `when` must hold before the alert fires, such as `"10m"`. By default it fires at once.
    #[serde(default, rename = "for", with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub fire_after: Option<Duration>,
    /// The time for which `clear` must hold before the alert resolves. By default it resolves at once.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub keep_firing_for: Option<Duration>,
    /// Raises a separate alert for a key that has had no row for this long.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub no_data: Option<Duration>,
    /// Resolves and forgets a key that has had no row for this long. By default, keys are never forgotten.
    #[serde(default, with = "squall::duration::option")]
    #[schemars(with = "Option<String>")]
    pub ttl: Option<Duration>,
    /// Constant labels, such as `{ severity = "page" }`.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The text of the alert. Each `{{ ... }}` is a SQL expression over the row. Defaults to the text of `when`.
    pub message: Option<String>,
}

impl OperatorOptions for AlertOptions {
    const TYPE: &'static str = "alert";

    fn plan(&self, input: &OperatorInput<'_>) -> Result<Operator, OperatorError> {
        let key = input.key(&self.key)?;
        let alert = self.compile(input)?;
        let text = |name| Column::new(name, DataType::Text);
        let mut columns = vec![text("rule")];
        columns.extend(key.iter().map(|column| input.schema.columns[*column].clone()));
        columns.push(text("state"));
        columns.extend(["started_at", "at"].map(|name| Column::new(name, DataType::Timestamp)));
        columns.extend([text("alert_id"), text("reason"), text("message"), Column::new("labels", DataType::Json)]);
        check_output("key", &columns)?;
        let mut output = StreamSchema::new(columns);
        if input.schema.event_time.is_some() && !alert.silence.is_some_and(|it| it.is_live) {
            output = output.with_event_time(key.len() + 3);
        }
        Ok(ordered::operator(alert, input, key, output, "alert"))
    }
}

impl AlertOptions {
    /// Creates options that fire as soon as `when` holds.
    pub fn new(key: impl IntoIterator<Item = impl Into<String>>, when: impl Into<String>) -> Self {
        Self { key: key.into_iter().map(Into::into).collect(), when: Some(when.into()), ..Self::default() }
    }

    fn compile(&self, input: &OperatorInput<'_>) -> Result<Alert, OperatorError> {
        let require = OperatorError::require;
        require(self.when.is_some() || self.no_data.is_some(), "when", "an alert needs `when`, `no_data` or both")?;
        let dependent = [
            ("clear", self.clear.is_some()),
            ("for", self.fire_after.is_some()),
            ("keep_firing_for", self.keep_firing_for.is_some()),
            ("message", self.message.is_some()),
        ];
        for (option, is_set) in dependent {
            require(self.when.is_some() || !is_set, option, "this option has no effect without `when`")?;
        }
        require(self.ttl.is_none() || self.ttl > self.no_data, "ttl", "`ttl` must be longer than `no_data`")?;
        let mut scope = Rows { input, rows: &["previous"] };
        let mut condition = |option, sql: &Option<String>| {
            sql.as_ref().map(|sql| scope.compile(option, sql, Some(DataType::Bool))).transpose()
        };
        let (when, clear) = (condition("when", &self.when)?, condition("clear", &self.clear)?);
        let message = match &self.message {
            Some(template) => message(template, &mut scope)?,
            None => vec![(self.when.clone().unwrap_or_default(), None)],
        };
        let width = input.schema.columns.len();
        let mut all = when.iter().chain(&clear).chain(message.iter().filter_map(|(_, expr)| expr.as_ref()));
        let labels = self.labels.iter().map(|(name, value)| (name.as_str().into(), value.as_str().into()));
        Ok(Alert {
            reads_previous: all.any(|expr| reads_earlier_rows(expr, width)),
            width,
            has_event_time: input.schema.event_time.is_some(),
            default_message: self.when.clone().unwrap_or_default(),
            deleted: input.schema.columns.iter().position(|column| column.name == crate::DELETED),
            when,
            clear,
            message,
            fire_after: micros("for", self.fire_after.unwrap_or_default())?,
            keep_firing_for: micros("keep_firing_for", self.keep_firing_for.unwrap_or_default())?,
            no_data: self.no_data.map(|it| positive_micros("no_data", it)).transpose()?,
            ttl: self.ttl.map(|it| positive_micros("ttl", it)).transpose()?,
            silence: self.no_data.or(self.ttl).map(|grace| Silence { is_live: input.is_live, grace }),
            labels: Value::Map(std::sync::Arc::new(labels.collect())),
        })
    }
}

/// Splits a template into pieces of text, each followed by an expression except for the last.
fn message(template: &str, scope: &mut Rows<'_>) -> Result<Vec<(String, Option<Expr>)>, OperatorError> {
    let (mut pieces, mut rest) = (Vec::new(), template);
    while let Some((text, after)) = rest.split_once("{{") {
        let (sql, next) =
            after.split_once("}}").ok_or_else(|| OperatorError::new("message", "`{{` has no closing `}}`"))?;
        let start = template.len() - after.len();
        let expr = scope.compile("message", sql, None).map_err(|error| {
            let range = error.range.clone().map(|range| start + range.start..start + range.end);
            OperatorError { range, ..error }
        })?;
        pieces.push((text.to_owned(), Some(expr)));
        rest = next;
    }
    pieces.push((rest.to_owned(), None));
    Ok(pieces)
}

struct Alert {
    when: Option<Expr>,
    clear: Option<Expr>,
    message: Vec<(String, Option<Expr>)>,
    /// Replaces `message` if the row is unknown.
    default_message: String,
    reads_previous: bool,
    /// The number of input columns.
    width: usize,
    has_event_time: bool,
    /// The column that says that an updating result no longer has the row.
    deleted: Option<usize>,
    fire_after: i64,
    keep_firing_for: i64,
    no_data: Option<i64>,
    ttl: Option<i64>,
    silence: Option<Silence>,
    labels: Value,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct State {
    /// The time of the key's first row, and its number of rows. They repeat after a rollback, so ids come from them.
    origin: i64,
    rows: u64,
    /// The last row, if a condition or the message reads it. While `since` is set, it is always there, and the values
    /// that last satisfied the condition follow it.
    previous: Vec<Value>,
    /// The time since which the condition that changes the state has held: `when` if resolved, `clear` if firing.
    since: Option<i64>,
    firing: Option<Box<Episode>>,
    /// The time of the last row, on the clock of `no_data`, and the number of rows until then.
    heard: Option<(i64, u64)>,
    silent: Option<Box<Episode>>,
}

/// An open episode. Its `resolved` row repeats these values, even after an update, so that receivers can match it.
#[derive(Serialize, Deserialize)]
struct Episode {
    id: String,
    started_at: i64,
    message: String,
    labels: Value,
}

const CONDITION: &str = "condition";
const NO_DATA: &str = "no_data";

impl Episode {
    fn emit(&self, reason: &str, state: &str, at: i64, step: &mut Step<'_>) {
        step.output.push(step.name.into());
        step.output.extend_from_slice(step.key);
        step.output.extend([state.into(), timestamp(self.started_at), timestamp(at), self.id.as_str().into()]);
        step.output.extend([reason.into(), self.message.as_str().into(), self.labels.clone()]);
    }
}

fn resolve(episode: &mut Option<Box<Episode>>, reason: &str, at: i64, step: &mut Step<'_>) {
    if let Some(episode) = episode.take() {
        episode.emit(reason, "resolved", at.max(episode.started_at), step);
    }
}

impl Alert {
    /// Opens an episode. `position` identifies it among those of its key.
    fn fire(&self, reason: &str, position: (i64, u64), message: String, at: i64, step: &mut Step<'_>) -> Box<Episode> {
        let id = xxh3_128(format!("{} {:?} {reason} {position:?}", step.name, step.key).as_bytes());
        let episode = Episode { id: format!("{id:032x}"), started_at: at, message, labels: self.labels.clone() };
        episode.emit(reason, "firing", at, step);
        *step.count += 1;
        Box::new(episode)
    }

    /// Returns whether the row supports a change of state, or `None` if the condition is NULL.
    fn supports_change(&self, is_firing: bool, row: &[Value]) -> Result<Option<bool>, String> {
        let test = |expr: &Expr| expr.eval_ref(row).map(|value| value.as_bool()).map_err(|error| error.to_string());
        // An update may have removed `when` while an episode was open.
        let when = self.when.as_ref().map_or(Ok(Some(false)), test)?;
        match &self.clear {
            _ if !is_firing => Ok(when),
            Some(clear) if when != Some(true) => test(clear),
            Some(_) | None => Ok(when.map(|holds| !holds)),
        }
    }

    /// Returns the time for which the condition must hold to change the state.
    fn duration(&self, state: &State) -> i64 {
        if state.firing.is_some() { self.keep_firing_for } else { self.fire_after }
    }

    /// Fires or resolves the alert, because its condition has held for long enough.
    fn change(&self, state: &mut State, message: Option<String>, at: i64, step: &mut Step<'_>) {
        state.since = None;
        if state.firing.is_some() {
            resolve(&mut state.firing, CONDITION, at, step);
        } else {
            let message = message.unwrap_or_else(|| self.default_message.clone());
            state.firing = Some(self.fire(CONDITION, (state.origin, state.rows), message, at, step));
        }
    }

    /// Updates [`State::previous`] after a row. `satisfying` has the values that the condition has read, if it holds.
    fn remember(&self, state: &mut State, row: &[Value], satisfying: Option<&[Value]>) {
        if state.since.is_none() {
            state.previous.clear();
            if self.reads_previous {
                state.previous.extend_from_slice(row);
            }
            return;
        }

        state.previous.splice(..self.width.min(state.previous.len()), row.iter().cloned());
        if let Some(values) = satisfying {
            state.previous.truncate(self.width);
            state.previous.extend_from_slice(values);
        }
    }

    /// Renders the message. An expression that fails must not suppress the alert, so its error becomes the text.
    fn render(&self, row: &[Value]) -> String {
        let mut message = String::new();
        for (text, expr) in &self.message {
            let _ = match expr.as_ref().map(|expr| expr.eval(row)) {
                Some(Ok(value)) => write!(message, "{text}{value}"),
                Some(Err(error)) => write!(message, "{text}({error})"),
                None => write!(message, "{text}"),
            };
        }
        message
    }
}

impl Logic for Alert {
    type State = State;

    const COUNTER: &'static str = "fired";
    const LISTS_ALERTS: bool = true;

    fn row(&self, state: &mut State, row: &[Value], time: i64, step: &mut Step<'_>) -> Result<(), String> {
        if self.deleted.is_some_and(|column| row[column] == Value::Bool(true)) {
            resolve(&mut state.firing, CONDITION, time, step);
            resolve(&mut state.silent, NO_DATA, time, step);
            *state = State::default();
            return Ok(());
        }
        if self.reads_previous {
            step.scratch.clear();
            step.scratch.extend(row.iter().chain(state.previous.iter().take(self.width)).cloned());
            step.scratch.resize(2 * row.len(), Value::Null);
        }
        let values = if self.reads_previous { step.scratch.as_slice() } else { row };
        let is_firing = state.firing.is_some();
        let supports_change = self.supports_change(is_firing, values)?;
        if state.rows == 0 {
            state.origin = time;
        }
        state.rows += 1;
        match supports_change {
            Some(true) => state.since = state.since.or(Some(time)),
            Some(false) => state.since = None,
            None => {}
        }

        let satisfying = (supports_change == Some(true)).then_some(values);
        let is_complete = satisfying.is_some() && state.since.is_some_and(|since| time - since >= self.duration(state));
        if is_complete {
            let message = (!is_firing).then(|| self.render(values));
            self.change(state, message, time, step);
            self.remember(state, row, None);
        } else {
            self.remember(state, row, satisfying);
        }

        if self.silence.is_none() {
            // An update may have removed `no_data` while an episode was open.
            resolve(&mut state.silent, NO_DATA, time, step);
            state.heard = None;
        }
        Ok(())
    }

    fn is_empty(&self, state: &State) -> bool {
        state.rows == 0 && state.heard.is_none()
    }

    fn deadline(&self, state: &State) -> Option<i64> {
        Some(state.heard?.0 + self.no_data.filter(|_| state.silent.is_none()).or(self.ttl)?)
    }

    fn expire(&self, state: &mut State, at: i64, step: &mut Step<'_>) {
        if let Some(((heard, rows), no_data)) = state.heard.zip(self.no_data).filter(|_| state.silent.is_none()) {
            let message = format!("no data since {}", timestamp(heard));
            // Until a row has been processed, the only time that identifies the key's history is that of its arrival.
            let origin = if state.rows == 0 { heard } else { state.origin };
            state.silent = Some(self.fire(NO_DATA, (origin, rows), message, heard + no_data, step));
            state.since = None;
        } else {
            resolve(&mut state.firing, CONDITION, at, step);
            resolve(&mut state.silent, NO_DATA, at, step);
            *state = State::default();
        }
    }

    fn longest_duration(&self) -> Option<i64> {
        Some(self.fire_after.max(self.keep_firing_for)).filter(|longest| *longest > 0)
    }

    fn completion(&self, state: &State, last: i64) -> Option<i64> {
        // A row with an event time is a reading, and the next one may show that the condition has ended in between.
        // While readings arrive, only a reading completes the duration.
        let since = state.since?;
        let from = if self.has_event_time { last } else { since };
        Some(from.saturating_add(self.duration(state)))
    }

    fn complete(&self, state: &mut State, at: i64, step: &mut Step<'_>) {
        let mut values = state.previous.split_off(self.width.min(state.previous.len()));
        if !self.reads_previous {
            state.previous.clear();
        }
        // Restored state may have no values.
        if values.is_empty() {
            return self.change(state, None, at, step);
        }

        // An update may have changed the conditions since the row.
        values.resize(2 * self.width, Value::Null);
        if matches!(self.supports_change(state.firing.is_some(), &values), Ok(Some(true))) {
            self.change(state, Some(self.render(&values)), at, step);
        } else {
            state.since = None;
        }
    }

    fn forgets_next(&self, state: &State) -> bool {
        self.no_data.is_none() || state.silent.is_some()
    }

    fn ttl(&self) -> Option<i64> {
        self.ttl
    }

    fn silence(&self) -> Option<Silence> {
        self.silence
    }

    fn heard(&self, state: &mut State, time: i64, step: &mut Step<'_>) {
        resolve(&mut state.silent, NO_DATA, time, step);
        state.heard = Some((time, state.heard.map_or(state.rows, |(_, rows)| rows) + 1));
    }

    fn open_episodes(&self, state: &State, step: &mut Step<'_>) {
        for (episode, reason) in [(&state.firing, CONDITION), (&state.silent, NO_DATA)] {
            if let Some(episode) = episode {
                episode.emit(reason, "firing", episode.started_at, step);
            }
        }
    }

    fn update_list(&self, list: &AlertList, row: &[Value]) {
        let [head @ .., Value::Str(state), Value::Timestamp(started_at), _, id, _, _, _] = row else { return };
        if &**state == "firing" {
            let mut listed = row.to_vec();
            listed[head.len() + 1] = Value::Int(started_at.micros().div_euclid(1_000));
            list.insert(started_at.micros(), id.clone(), listed);
        } else {
            list.remove(started_at.micros(), id.clone());
        }
    }
}
