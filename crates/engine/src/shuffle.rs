//! Balances rows across interchangeable receivers by load, in runs of consecutive rows.

/// The most measured work in one run: 100 µs.
const RUN_NS: u32 = 100_000;
/// The most rows in one run.
const RUN_ROWS: u32 = 256;

/// A sender's view of a receiver's load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Load {
    /// The rows queued for the receiver, including those that the sender has not sent yet.
    pub queued_rows: u32,
    /// The receiver's cost per row in nanoseconds, or 0 if unknown.
    pub row_cost_ns: u32,
    /// Whether the receiver's inbox is full.
    pub full: bool,
}

impl Load {
    /// Returns a row's cost in nanoseconds. An unknown cost counts as a whole run, so the receiver gets single rows.
    fn row_cost(self) -> u32 {
        if self.row_cost_ns == 0 { RUN_NS } else { self.row_cost_ns }
    }

    fn run_rows(self) -> u32 {
        (RUN_NS / self.row_cost()).clamp(1, RUN_ROWS)
    }

    /// Returns a sort key, where lower is better: first whether the inbox is full, then the expected wait in
    /// nanoseconds.
    fn rank(self) -> (bool, u64) {
        (self.full, u64::from(self.queued_rows) * u64::from(self.row_cost()))
    }
}

/// Rows that go to one receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The receiver's index.
    pub target: usize,
    /// The number of rows, which is 0 only if none were requested.
    pub rows: u32,
}

/// The sender's side of a shuffle grouping.
///
/// A run ends after 100 µs of the receiver's measured work or 256 rows, whichever is less, so slow rows are distributed
/// singly and fast ones in batches. The next run goes to the receiver with the least expected wait, and ties take
/// turns. A full receiver is skipped while another has space. If all are full, the sender waits for the one that will
/// have space first.
#[derive(Clone, Debug)]
pub struct Shuffler {
    target: usize,
    left: u32,
    targets: usize,
}

impl Shuffler {
    /// Creates a balancer for `targets` receivers, treating 0 as 1. With equal loads, the first run goes to receiver 0.
    pub fn new(targets: usize) -> Self {
        Self::starting_at(targets, 0)
    }

    /// Creates a balancer that starts at receiver `first` modulo their number, so that senders do not all start with
    /// the same one.
    pub fn starting_at(targets: usize, first: usize) -> Self {
        let targets = targets.max(1);
        Self { target: (first % targets + targets - 1) % targets, left: 0, targets }
    }

    /// Assigns up to `wanted` rows to the current run, or to a new one.
    ///
    /// `load` is called once per receiver when a run begins, and not during a run.
    #[inline]
    pub fn take_run(&mut self, wanted: u32, load: impl Fn(usize) -> Load) -> Run {
        if self.left == 0 {
            self.begin_run(load);
        }
        let rows = wanted.min(self.left);
        self.left -= rows;
        Run { target: self.target, rows }
    }

    /// Ends the current run, for example at a flush. At low rates, receivers therefore take turns row by row.
    #[inline]
    pub fn end_run(&mut self) {
        self.left = 0;
    }

    fn begin_run(&mut self, load: impl Fn(usize) -> Load) {
        let first = if self.target + 1 < self.targets { self.target + 1 } else { 0 };
        let (mut best, mut best_load) = (first, load(first));
        // Starting after the last target, and replacing the best only with a better one, makes ties take turns.
        for target in (first + 1..self.targets).chain(0..first) {
            let load = load(target);
            if load.rank() < best_load.rank() {
                (best, best_load) = (target, load);
            }
        }
        (self.target, self.left) = (best, best_load.run_rows());
    }
}

#[cfg(test)]
mod tests;
