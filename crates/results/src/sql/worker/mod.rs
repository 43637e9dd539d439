//! A query process. It plans and runs the jobs of its server, one after another.
//!
//! It knows only the tables of the current job: its planner has no other name, and its topologies have no connector.

mod columns;
mod input;
mod output;
mod plan;
mod rounds;
mod run;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use rustix::process::{Resource, Rlimit, getrlimit, setpriority_process, setrlimit};

use self::input::Table;
use self::output::Reports;
use self::plan::Planner;
use super::frames::{self, Goal, Job, Report};
use crate::error::{Error, Result};
use crate::processes::files;

/// Lets the master and the lookups go first.
const NICENESS: i32 = 10;
/// The parser's limit on nesting assumes the stack of a main thread.
const STACK_BYTES: usize = 8 << 20;

/// Runs the queries that a server sends on the socket in standard input. The process must exit when this returns.
///
/// # Errors
/// Fails when the server has gone, or if a query has panicked.
pub fn run_query() -> io::Result<()> {
    // An idle process notices the end of its server at the socket. A busy or paused one needs the signal.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;

    // A core dump would hold rows.
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    // If the system refuses these, the priority is lower already, or a query with too many files fails.
    let most_files = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: most_files, maximum: most_files });
    let _ = setpriority_process(None, NICENESS);

    let socket = Arc::new(UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?));
    loop {
        // With a thread of its own, a query finds no thread-local cache of an earlier one.
        let socket = Arc::clone(&socket);
        let query = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || serve(&socket))?;
        query.join().map_err(|_| io::Error::other("the query has panicked"))??;
    }
}

/// Waits for a job, and answers it.
fn serve(socket: &Arc<UnixStream>) -> io::Result<()> {
    // A buffer would read into the messages that carry files.
    let mut length = [0; 4];
    (&**socket).read_exact(&mut length)?;
    let mut body = vec![0; u32::from_le_bytes(length) as usize];
    (&**socket).read_exact(&mut body)?;
    let (job, _): (Job<'_>, _) = frames::decode(&body)?;

    let mut files = Vec::new();
    while files.len() < job.files {
        files::receive(socket.as_fd(), &mut files)?;
    }

    let reports = Reports::new(Arc::clone(socket));
    let goal = job.goal;
    match answer(job, files, &reports) {
        Ok(()) if goal == Goal::Rows => reports.end_rows(),
        Ok(()) => reports.flush(),
        Err(error) => reports.add(&Report::Failed(error)).and_then(|()| reports.flush()),
    }
}

fn answer(mut job: Job<'_>, files: Vec<File>, reports: &Reports) -> Result<()> {
    let tables = Table::open_all(std::mem::take(&mut job.tables), files)?;
    let directory = job.directory.take();

    let (mut planner, recursions) = Planner::new(&job, tables, directory)?;
    for recursion in &recursions {
        rounds::compute(&mut planner, recursion, &job)?;
    }
    let (plan, description) = planner.plan()?;
    reports.add(&Report::Planned(description)).map_err(Error::failed)?;
    if job.goal != Goal::Rows {
        return Ok(());
    }

    let reports = reports.clone();
    run::run(plan, job.memory, Box::new(move |row| reports.add_row(row)))
}
