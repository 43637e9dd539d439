//! Reads the index of a topology's rejected records from the replicated state.

use squall_control::State;
use squall_types::cluster::TopologyName;
use squall_types::rejected::{self, INDEX_KEY, Index, InvalidData};

/// Returns a topology's index and the version of its cell. A topology without one has an empty index of version 0.
pub(crate) fn index_of(state: &State, topology: &TopologyName) -> Result<(Index, u64), InvalidData> {
    match state.topology_cell(topology, INDEX_KEY) {
        Some(cell) => Ok((rejected::decode(&cell.value)?, cell.version.get())),
        None => Ok((Index::default(), 0)),
    }
}
