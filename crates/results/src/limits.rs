//! The limits of a server.

use std::time::Duration;

use squall_daemon::STALL_TIME;

/// The disk space and the index memory of some results.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    pub disk: u64,
    pub memory: u64,
}

impl std::iter::Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(usages: I) -> Self {
        usages.fold(Self::default(), |sum, it| Self { disk: sum.disk + it.disk, memory: sum.memory + it.memory })
    }
}

/// The limits that an operator can change.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The memory of the server's process, and of each query's, in bytes.
    pub memory: u64,
    /// The total size of the results, in bytes.
    pub disk: u64,
    /// The time that a query may take, including its wait for a turn.
    pub query_time: Duration,
    /// The most rows in the answer to a query.
    pub query_rows: u64,
    /// The most queries that run at once, apart from lookups.
    pub queries: usize,
}

impl Limits {
    /// Returns the time after which a client that has stopped reading is dropped.
    pub fn stall_time(&self) -> Duration {
        STALL_TIME.min(self.query_time)
    }
}

/// The server's memory is divided as follows. The rest is for the program itself.
impl Limits {
    /// Returns the memory for the indexes of all results, and for the small runs that need no file.
    pub(crate) fn index_memory(&self) -> u64 {
        self.memory / 3
    }

    /// Returns the room for the rows of sources that clients read. The results have their own.
    pub(crate) fn source_room(&self) -> Usage {
        Usage { disk: self.disk / 4, memory: self.memory / 12 }
    }

    /// Returns the memory for the answers that clients have not received yet.
    pub(crate) fn answer_memory(&self) -> u64 {
        self.memory / 4
    }

    /// Returns the memory for what connections and subscribers keep, such as buffers and prepared statements.
    pub(crate) fn connection_memory(&self) -> u64 {
        self.memory / 5
    }
}
