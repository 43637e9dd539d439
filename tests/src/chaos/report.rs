//! The results of a chaos run.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::schedule::Kind;
use crate::books::Balance;

/// The recovery time of each fault, and the final message totals.
#[derive(Clone, Debug, Default)]
pub struct Report {
    recoveries: BTreeMap<(bool, Kind), Vec<Duration>>,
    /// The message totals, once the run has ended.
    pub balance: Option<Balance>,
}

impl Report {
    /// Records the recovery time of a fault. `paired` means that it overlapped with another fault.
    pub fn note(&mut self, kind: Kind, paired: bool, took: Duration) {
        self.recoveries.entry((paired, kind)).or_default().push(took);
    }

    /// Returns the number of faults that the cluster recovered from.
    pub fn faults(&self) -> usize {
        self.recoveries.values().map(Vec::len).sum()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<20} {:>6} {:>8} {:>8}", "FAULT", "TIMES", "P50", "MOST")?;
        for ((paired, kind), took) in &self.recoveries {
            let mut took = took.clone();
            took.sort_unstable();
            let name = format!("{kind:?}{}", if *paired { " (pair)" } else { "" });
            let seconds = |it: Duration| format!("{:.2} s", it.as_secs_f64());
            let (median, most) = (took[(took.len() - 1) / 2], took[took.len() - 1]);
            writeln!(f, "{name:<20} {:>6} {:>8} {:>8}", took.len(), seconds(median), seconds(most))?;
        }
        match &self.balance {
            Some(Balance { acked, seen, again }) => {
                write!(f, "{acked} messages acked, none of them missing; {seen} seen, and {again} times one again")
            }
            None => write!(f, "the books weren't closed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_count_and_recovery_times_of_each_kind() {
        let mut report = Report::default();
        for seconds in [3, 1, 2] {
            report.note(Kind::Node, false, Duration::from_secs(seconds));
        }
        report.note(Kind::Node, true, Duration::from_millis(4_200));
        report.balance = Some(Balance { acked: 10, seen: 12, again: 3 });
        assert_eq!(report.faults(), 4);
        let said = report.to_string();
        let lines: Vec<_> = said.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            lines,
            [
                "FAULT TIMES P50 MOST",
                "Node 3 2.00 s 3.00 s",
                "Node (pair) 1 4.20 s 4.20 s",
                "10 messages acked, none of them missing; 12 seen, and 3 times one again"
            ]
        );
    }
}
