//! Refuses a pipeline that would read its own results through other pipelines.

use std::collections::{BTreeMap, BTreeSet};

use squall_control::{Lifecycle, State};
use squall_types::Code;
use squall_types::result::READS_RESULTS;
use squall_types::topology::Checked;

use crate::api::fault::{Answer, Fault};

const CYCLE: Code = Code::new(7213);

/// The pipelines whose results each pipeline reads.
type Reads = BTreeMap<String, Vec<String>>;

/// Checks a new version of the pipeline `name` against the running ones.
pub(super) fn check(state: &State, name: &str, new: &Checked) -> Answer<()> {
    let mut reads = Reads::new();
    for other in state.topologies().values().filter(|it| !matches!(it.lifecycle(), Lifecycle::Killed { .. })) {
        reads.insert(other.name().to_string(), upstream(other.shape().checked()));
    }
    reads.insert(name.to_owned(), upstream(new));

    let Some(cycle) = find(&reads, name) else { return Ok(()) };
    let cause = format!("pipelines would read each other's results in a cycle: {}", cycle.join(" reads "));
    Err(Fault::new(tonic::Code::FailedPrecondition, CYCLE, cause, "remove one of these `result` sources"))
}

fn upstream(topology: &Checked) -> Vec<String> {
    topology.components().iter().filter_map(|it| READS_RESULTS.get(&it.config)).flatten().collect()
}

/// Returns a path from `start` back to it.
fn find<'a>(reads: &'a Reads, start: &'a str) -> Option<Vec<&'a str>> {
    let mut seen = BTreeSet::new();
    let mut paths = vec![vec![start]];

    while let Some(path) = paths.pop() {
        for next in reads.get(*path.last()?).into_iter().flatten() {
            let longer = [path.as_slice(), &[next.as_str()]].concat();
            if next == start {
                return Some(longer);
            }
            if seen.insert(next) {
                paths.push(longer);
            }
        }
    }
    None
}
