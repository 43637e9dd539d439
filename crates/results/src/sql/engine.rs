//! Gives a query to a process, and passes its rows on.

use std::borrow::Cow;
use std::fs::File;
use std::io;
use std::sync::Arc;

use squall_sql::{Parameter, TimeZone};
use squall_state::{Run, SegmentData};

use super::answer::Answer;
use super::frames::{self, Description, Goal, Job, JobRun, JobSegment, JobTable, Report};
use super::names::{Inputs, Source};
use super::outbox::{Deadline, Outbox, Page};
use super::statement::Query;
use crate::error::{Error, Kind, Result};
use crate::processes::{Lease, Link};
use crate::shared::Shared;

/// A frame of up to this size is read without a share of the server's memory. Each process has one at a time.
const FREE_FRAME_BYTES: usize = 256 << 10;

/// A query with the tables and values of one execution.
pub(super) struct Execution<'a> {
    pub query: &'a Query,
    pub inputs: Inputs,
    pub parameters: &'a [Parameter],
    pub time_zone: &'a TimeZone,
}

/// Plans a query without running it. Dropping the future kills the process.
pub(super) async fn describe(shared: &Shared, execution: &Execution<'_>, goal: Goal) -> Result<Description> {
    let (lease, description) = start(shared, execution, goal).await?;
    shared.processes.put_back(lease);
    Ok(description)
}

/// Runs a query until it has its first rows. Dropping the future, or the answer before its end, kills the process.
pub(super) async fn run(shared: &Arc<Shared>, execution: &Execution<'_>, deadline: Deadline) -> Result<Answer> {
    let (lease, description) = start(shared, execution, Goal::Rows).await?;

    let server = Arc::clone(shared);
    let produce = |outbox| relay(server, lease, outbox);
    let mut answer = Answer::stream(shared, description.columns, deadline, produce).await?;
    answer.times = description.times;
    Ok(answer)
}

async fn start(shared: &Shared, execution: &Execution<'_>, goal: Goal) -> Result<(Lease, Description)> {
    loop {
        let mut lease = shared.processes.take().await?;

        let link = &mut lease.link;
        let report = match lease.watch.during(plan(shared, link, execution, goal)).await? {
            Ok(report) => report,
            // A process that is being killed still counts as running, so only its socket shows that it is gone.
            Err(_) if lease.is_reused => continue,
            Err(error) => return Err(ended(error)),
        };

        return match report {
            Report::Planned(description) => Ok((lease, description)),
            Report::Failed(error) => {
                shared.processes.put_back(lease);
                Err(Error { offset: error.offset.map(|at| execution.query.start + at), ..error })
            }
            Report::Rows { .. } => Err(out_of_order()),
        };
    }
}

/// Sends a job, and returns the first report. The inner error means that the process has ended without one.
async fn plan(shared: &Shared, link: &mut Link, execution: &Execution<'_>, goal: Goal) -> Result<io::Result<Report>> {
    let mut files = Vec::new();
    let tables = execution.inputs.sources.iter().map(|source| table_of(source, goal, &mut files)).collect();
    let job = Job {
        sql: Cow::Borrowed(&execution.query.sql),
        tables,
        directory: execution.inputs.directory.clone(),
        parameters: Cow::Borrowed(execution.parameters),
        time_zone: Cow::Borrowed(execution.time_zone.name()),
        goal,
        memory: shared.limits.memory,
        files: files.len(),
    };

    let mut frame = Vec::new();
    frames::encode(&job, &[], &mut frame).map_err(Error::failed)?;
    if let Err(error) = link.send(&frame, &files).await {
        return Ok(Err(error));
    }

    match link.length().await {
        Ok(length) => Ok(Ok(receive(shared, link, length).await?.0)),
        Err(error) => Ok(Err(error)),
    }
}

/// Describes a table for a process, and appends the files that it must get.
fn table_of<'a>(source: &'a Source, goal: Goal, files: &mut Vec<&'a File>) -> JobTable<'a> {
    let table = match source {
        Source::Result(table) => table,
        Source::Information((columns, rows)) => {
            let rows = if goal == Goal::Rows { rows.as_slice() } else { &[] };
            return JobTable::Supplied { columns: Cow::Borrowed(columns), rows: Cow::Borrowed(rows) };
        }
    };

    let mut tasks = Vec::new();
    for runs in table.rows.map.runs().iter().filter(|_| goal == Goal::Rows) {
        tasks.push(runs.iter().map(|run| run_of(run, files)).collect());
    }
    JobTable::Stored {
        layout: Cow::Borrowed(&table.layout),
        nominal: Cow::Borrowed(&table.nominal),
        format: table.rows.format,
        key_groups: table.rows.key_groups,
        bytes: table.bytes,
        tasks,
    }
}

pub(super) fn run_of<'a>(run: &'a Run, files: &mut Vec<&'a File>) -> JobRun {
    let mut segments = Vec::new();
    for segment in &run.segments {
        let data = match segment.data() {
            SegmentData::Memory(bytes) => Some(bytes.to_vec().into()),
            SegmentData::File(file) => {
                files.push(file);
                None
            }
        };
        let info = segment.info();
        segments.push(JobSegment { bytes: info.bytes, checksum: info.checksum, groups: info.groups, data });
    }
    JobRun { groups: run.groups.clone(), segments }
}

async fn relay(shared: Arc<Shared>, mut lease: Lease, mut outbox: Outbox) -> Result<()> {
    let link = &mut lease.link;
    let relaying = async {
        loop {
            let length = link.length().await.map_err(ended)?;
            match receive(&shared, link, length).await? {
                (Report::Rows { count, is_last: false }, rows) => outbox.send(Page { count, rows }).await?,
                (Report::Rows { count, is_last: true }, rows) => return Ok(Ok(Page { count, rows })),
                (Report::Failed(error), _) => return Ok(Err(error)),
                (Report::Planned(_), _) => return Err(out_of_order()),
            }
        }
    };
    let last = lease.watch.during(relaying).await?;

    // A client that drops the answer after its first row must not cost a process.
    shared.processes.put_back(lease);
    outbox.send(last?).await
}

/// Reads a frame of the given length, and returns its report and its rows.
async fn receive(shared: &Shared, link: &mut Link, length: usize) -> Result<(Report, Vec<u8>)> {
    // One row leaves room for other answers.
    let most = shared.limits.answer_memory() / 2;
    if length as u64 > most {
        let cause = format!("a row of the answer is larger than {} MiB", most >> 20);
        return Err(Error::new(Kind::TooLarge, cause, "select smaller values, or raise `results.memory`"));
    }
    let _share = shared.answer_memory.take(length.saturating_sub(FREE_FRAME_BYTES))?;

    let mut body = link.body(length).await.map_err(ended)?;
    let (report, rows) = frames::decode(&body).map_err(Error::failed)?;
    body.drain(..length - rows.len());
    Ok((report, body))
}

fn ended(error: io::Error) -> Error {
    Error::failed(format!("the query's process has ended: {error}"))
}

fn out_of_order() -> Error {
    Error::failed("the query's process has sent an unexpected report")
}
