//! The result of a local run and its one-line summary.

use std::fmt;
use std::time::Duration;

use squall_runtime::DeliveryStats;

use squall_runtime::metrics::Snapshot;
use squall_types::topology::Delivery;

use crate::command::{RunProblem, errors, fatal, outside};

/// The reason a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Every spout finished and no tuples remained in flight.
    Finished,
    /// The run reached its time limit.
    TimeUp,
    /// A signal, a [`Stopper`](super::Stopper) or a [fatal error](Outcome::fatal) stopped the run.
    Stopped,
}

/// The result of a run. Its `Display` implementation prints a one-line delivery summary.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The delivery statistics of all spouts.
    pub books: DeliveryStats,
    /// The final metrics, taken after the drain.
    pub last: Snapshot,
    /// The reason the run ended.
    pub cause: Cause,
    /// The duration of the run, including the drain.
    pub ran_for: Duration,
    /// The duration of the drain.
    pub drained_in: Duration,
    /// The delivery guarantee. At-most-once runs count no acks.
    pub delivery: Delivery,
}

impl Outcome {
    /// Returns `true` if no root is pending, no row is in flight and no component is hung.
    pub fn is_drained(&self) -> bool {
        self.books.is_drained()
    }

    /// Formats each component's errors and any abandoned or unfinished work, with suggested fixes. Returns an empty
    /// string if there were no problems.
    pub fn report(&self) -> String {
        let errors = self.last.components.iter().filter_map(errors);
        errors.chain(RunProblem::of(&self.books, &self.last).iter().map(RunProblem::report)).collect()
    }

    /// Returns the [fatal error](crate::HealthReporter::fatal) that a component reported, with the component's name.
    pub fn fatal(&self) -> Option<String> {
        fatal(&self.last)
    }

    /// Returns `true` if the topology drained completely, no root was abandoned, no component reported a fatal error,
    /// and no `tick`, `watermark`, `timer` or `flush` call failed.
    pub fn is_success(&self) -> bool {
        self.is_drained() && self.books.given_up == 0 && outside(&self.last) == 0 && self.fatal().is_none()
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let books = &self.books;
        let (how, time) = match self.cause {
            _ if books.cut_short => ("not drained after", self.drained_in),
            Cause::Finished => ("ended after", self.ran_for),
            Cause::TimeUp | Cause::Stopped => ("drained in", self.drained_in),
        };
        if self.delivery == Delivery::AtMostOnce {
            let bolts = self.last.components.iter().filter(|component| !component.is_spout);
            let failed = bolts.map(|bolt| bolt.total.failed).sum();
            return write!(
                f,
                "{how} {:.1} s (at most once, acks disabled): {} emitted, {} failed in bolts",
                time.as_secs_f64(),
                Grouped(books.emitted),
                Grouped(failed),
            );
        }
        write!(
            f,
            "{how} {:.1} s: {} emitted, {} acked, {} failed, {} timed out, {} lost, {} left",
            time.as_secs_f64(),
            Grouped(books.emitted),
            Grouped(books.acked),
            Grouped(books.failed),
            Grouped(books.timed_out),
            Grouped(books.lost),
            Grouped(books.left),
        )
    }
}

/// Displays a number with thousands separators.
pub(crate) struct Grouped(pub u64);

impl fmt::Display for Grouped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.0.to_string();
        let mut text = String::with_capacity(digits.len() * 4 / 3);
        for (index, digit) in digits.chars().enumerate() {
            if index > 0 && (digits.len() - index).is_multiple_of(3) {
                text.push(',');
            }
            text.push(digit);
        }
        f.pad(&text)
    }
}

#[cfg(test)]
mod tests {
    use squall_runtime::metrics::{ComponentSnapshot, TaskMetrics, UserSnapshot};

    use super::*;

    fn outcome(cause: Cause, books: DeliveryStats) -> Outcome {
        let (ran_for, drained_in) = (Duration::from_millis(3_210), Duration::from_millis(160));
        Outcome { books, last: Snapshot::default(), cause, ran_for, drained_in, delivery: Delivery::AtLeastOnce }
    }

    #[test]
    fn thousands_are_set_apart() {
        let texts = [0, 999, 1_000, 123_456, 1_234_567, u64::MAX].map(|number| Grouped(number).to_string());
        assert_eq!(texts, ["0", "999", "1,000", "123,456", "1,234,567", "18,446,744,073,709,551,615"]);
    }

    #[test]
    fn the_line_says_how_it_ended_and_what_became_of_everything() {
        let books = DeliveryStats {
            emitted: 12_345,
            acked: 12_340,
            failed: 1,
            timed_out: 2,
            lost: 2,
            ..DeliveryStats::default()
        };
        assert_eq!(
            outcome(Cause::Stopped, books.clone()).to_string(),
            "drained in 0.2 s: 12,345 emitted, 12,340 acked, 1 failed, 2 timed out, 2 lost, 0 left"
        );
        assert!(outcome(Cause::Finished, books.clone()).to_string().starts_with("ended after 3.2 s: 12,345 emitted"));
        let cut = DeliveryStats { cut_short: true, left: 7, ..books };
        let line = outcome(Cause::TimeUp, cut).to_string();
        assert!(line.starts_with("not drained after 0.2 s") && line.ends_with(", 7 left"), "{line}");
    }

    #[test]
    fn at_most_once_the_line_speaks_of_no_acks_and_of_what_bolts_failed() {
        let books = DeliveryStats { emitted: 12_345, ..DeliveryStats::default() };
        let mut last = Snapshot::default();
        for (id, is_spout, failed) in [("s", true, 0), ("a", false, 1_000), ("b", false, 2)] {
            let total = TaskMetrics { failed, ..TaskMetrics::default() };
            last.components.push(ComponentSnapshot {
                id: id.into(),
                is_spout,
                total,
                tasks: Vec::new(),
                lanes: Vec::new(),
                senders_blocked_ns: 0,
                blocked_ns: 0,
                inputs: Vec::new(),
                user: UserSnapshot::default(),
            });
        }
        let outcome = Outcome { last, delivery: Delivery::AtMostOnce, ..outcome(Cause::Finished, books) };
        let line = "ended after 3.2 s (at most once, acks disabled): 12,345 emitted, 1,002 failed in bolts";
        assert_eq!(outcome.to_string(), line);
    }

    #[test]
    fn roots_that_are_given_up_are_no_success_and_those_emitted_again_are() {
        let failed = DeliveryStats { failed: 3, ..DeliveryStats::default() };
        assert!(outcome(Cause::Finished, failed.clone()).is_success());
        let given_up = outcome(Cause::Finished, DeliveryStats { given_up: 1, ..failed });
        assert!(given_up.is_drained() && !given_up.is_success());
    }

    #[test]
    fn what_is_left_in_flight_untracked_is_no_whole_end() {
        assert!(outcome(Cause::Finished, DeliveryStats::default()).is_drained());
        assert!(!outcome(Cause::Stopped, DeliveryStats { cut_short: true, ..DeliveryStats::default() }).is_drained());
    }
}
