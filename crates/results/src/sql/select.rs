//! Runs a query in the cheapest way that answers it.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use squall_sql::Parameter;
use squall_sql::physical::{BoundLookup, Shortcut, TimeKinds};
use squall_types::DataType;

use super::answer::Answer;
use super::context::Context;
use super::engine::{self, Execution};
use super::frames::Goal;
use super::names::{Inputs, Source};
use super::outbox::{Deadline, Page};
use super::statement::Query;
use crate::attempts::Attempts;
use crate::error::{Error, Kind, Result};
use crate::shared::Shared;
use crate::sources::{LoadError, SourceTable};
use crate::table::{Scan, Table, take_row};

/// A lookup reads up to this many rows on the thread of its connection.
const QUICK_ROWS: u64 = 256;

impl Context {
    /// Runs a query.
    pub async fn select(&mut self, query: &Query, given: &[Parameter]) -> Result<Answer> {
        let parameters = self.parameters(query, given, Goal::Rows).await?;
        let inputs = self.loaded_inputs(query, &parameters).await?;
        let shared = &self.shared;

        match (&query.shortcut, inputs.sources.as_slice()) {
            (Some(Shortcut::Lookup(lookup)), [Source::Result(table)]) => {
                if let Some(mut bound) = lookup.bind(&table.layout, &table.nominal, &parameters, self.time_zone()) {
                    let times = std::mem::take(&mut bound.times);
                    let mut answer = look_up(shared, Arc::clone(table), bound, self.time_limit()).await?;
                    answer.times = times;
                    return Ok(answer);
                }
            }
            (Some(Shortcut::Constants(constants)), _) if query.needs.parameters == 0 => {
                if let Some((columns, row)) = constants.bind(&parameters, self.time_zone()) {
                    return Answer::of_rows(shared, columns, &[row]);
                }
            }
            _ => {}
        }

        let execution = Execution { query, inputs, parameters: &parameters, time_zone: self.time_zone() };
        Box::pin(engine::run(shared, &execution, Deadline::after(self.time_limit()))).await
    }

    /// Finds the tables of a query, and loads the rows of its sources.
    async fn loaded_inputs(&mut self, query: &Query, parameters: &[Parameter]) -> Result<Inputs> {
        let fixed = self.views.clone();
        let warnings = self.warnings.len();
        let mut attempts = Attempts::default();

        loop {
            let mut inputs = self.inputs(&query.needs).await?;
            if inputs.unloaded.is_empty() {
                return Ok(inputs);
            }
            let Err((source, error)) = Box::pin(self.load(query, parameters, &mut inputs)).await else {
                return Ok(inputs);
            };

            if fixed.contains_key(&source.pipeline) && matches!(error, LoadError::Store(_)) {
                let cause = format!("the checkpoint that the transaction reads is no longer available: {error}");
                return Err(Error::new(Kind::Failed, cause, "begin another transaction, and read the source first"));
            }
            Box::pin(attempts.wait_for_next(&self.shared.catalog, &source, error)).await?;

            // All tables of a pipeline come from one checkpoint, so the results are found again too.
            self.views.clone_from(&fixed);
            self.warnings.truncate(warnings);
        }
    }

    /// Replaces the outlines of sources with their tables. An error comes with the source that has caused it.
    async fn load(
        &self,
        query: &Query,
        parameters: &[Parameter],
        inputs: &mut Inputs,
    ) -> std::result::Result<(), (Arc<SourceTable>, LoadError)> {
        let key = match (&query.shortcut, inputs.sources.as_slice()) {
            (Some(Shortcut::Lookup(lookup)), [Source::Result(table)]) => {
                lookup.bind(&table.layout, &table.nominal, parameters, self.time_zone()).and_then(|bound| bound.key)
            }
            _ => None,
        };

        for (position, source) in std::mem::take(&mut inputs.unloaded) {
            match self.shared.sources.load(&source, key.as_deref()).await {
                Ok(table) => inputs.sources[position] = Source::Result(table),
                Err(error) => return Err((source, error)),
            }
        }
        Ok(())
    }

    /// Returns the lines of a query's plan.
    pub async fn explain(&mut self, query: &Query, given: &[Parameter]) -> Result<Vec<String>> {
        let parameters = self.parameters(query, given, Goal::Explain).await?;
        let inputs = self.inputs(&query.needs).await?;

        let execution = Execution { query, inputs, parameters: &parameters, time_zone: self.time_zone() };
        Ok(Box::pin(engine::describe(&self.shared, &execution, Goal::Explain)).await?.plan)
    }

    /// Returns the client's parameters, followed by the values of the session's functions.
    async fn parameters<'a>(
        &mut self,
        query: &Query,
        given: &'a [Parameter],
        goal: Goal,
    ) -> Result<Cow<'a, [Parameter]>> {
        let needs = &query.needs;
        let missing = || {
            let cause = format!("there is no value for the parameter ${}", needs.parameters);
            Error::new(Kind::BadRequest, cause, "pass one").at(needs.last_parameter)
        };

        let mut parameters = Cow::Borrowed(given.get(..needs.parameters).ok_or_else(missing)?);
        for call in &needs.calls {
            let value = self.call(call, (goal == Goal::Rows).then_some(given)).await?;
            parameters.to_mut().push(value);
        }
        Ok(parameters)
    }

    /// Completes the types of a query's parameters, and returns an answer with its columns and no rows.
    pub async fn describe_query(&mut self, query: &Query, types: &mut [Option<DataType>]) -> Result<Answer> {
        let unbound = Vec::from_iter(types.iter().map(|&data_type| Parameter { text: None, data_type }));
        let parameters = self.parameters(query, &unbound, Goal::Describe).await?;
        let inputs = self.inputs(&query.needs).await?;
        let types = &mut types[..query.needs.parameters];

        let described = match (&query.shortcut, inputs.sources.as_slice()) {
            (Some(Shortcut::Lookup(lookup)), [Source::Result(table)]) => {
                lookup.describe(&table.layout, &table.nominal, types)
            }
            (Some(Shortcut::Constants(constants)), _) => {
                constants.bind(&parameters, self.time_zone()).map(|(columns, _)| (columns, TimeKinds::default()))
            }
            _ => None,
        };
        if let Some((columns, times)) = described {
            let mut answer = Answer::new(columns);
            answer.times = times;
            return Ok(answer);
        }

        let execution = Execution { query, inputs, parameters: &parameters, time_zone: self.time_zone() };
        let description = Box::pin(engine::describe(&self.shared, &execution, Goal::Describe)).await?;

        for (known, found) in types.iter_mut().zip(description.parameters) {
            *known = found;
        }

        let mut answer = Answer::new(description.columns);
        answer.times = description.times;
        Ok(answer)
    }
}

/// Returns at most `limit` rows from one step of a scan.
fn read_page(scan: &mut Scan, positions: &[usize], limit: u64) -> Result<Page> {
    let mut page = Page::default();
    if limit == 0 {
        return Ok(page);
    }

    scan.step(|_, mut encoded| {
        let row = take_row(&mut encoded)?;
        page.push(&Vec::from_iter(positions.iter().map(|position| row[*position].clone())))?;
        Ok(page.count < limit && !page.is_full())
    })?;
    Ok(page)
}

async fn look_up(shared: &Arc<Shared>, table: Arc<Table>, bound: BoundLookup, time: Duration) -> Result<Answer> {
    let BoundLookup { columns, positions, key, limit, .. } = bound;
    let mut scan = Scan::rows(table, key);

    let first = read_page(&mut scan, &positions, limit.min(QUICK_ROWS))?;
    let mut wanted = limit - first.count;
    if scan.is_done || wanted == 0 {
        return Answer::of_page(shared, columns, first);
    }

    let streaming = Answer::stream(shared, columns, Deadline::after(time), move |mut outbox| async move {
        outbox.send(first).await?;
        while !scan.is_done && wanted > 0 {
            let positions = positions.clone();
            let (rest, page) = scan.aside(move |scan| read_page(scan, &positions, wanted)).await?;
            scan = rest;
            wanted -= page.count;
            outbox.send(page).await?;
        }
        Ok(())
    });
    Box::pin(streaming).await
}
