//! Decides whether refused rows are at fault, or the server refuses every row.
//!
//! A status does not tell. A refused row is at fault if the server accepts a later one. Otherwise it is held and sent
//! again. The hold has a limit, because the rows may all be invalid. It is short for an answer that only invalid
//! rows have had before.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// The number of consecutive refused rows that are sent once more although the server has accepted a later one.
const MIN_RUN: u32 = 10;
/// The time for which rows are held, for each row of the run.
const HOLD_PER_ROW: Duration = Duration::from_secs(10);
/// The same for a short run in a commit that had accepted rows, so that scattered invalid rows cost little time.
const BRIEF_HOLD_PER_ROW: Duration = Duration::from_secs(1);
/// The shortest hold after an answer that is not known to be about single rows.
const DOUBTFUL_HOLD: Duration = Duration::from_secs(10 * 60);
/// The number of answers that are remembered.
const KNOWN_ANSWERS: usize = 256;

/// The next step for the rows that were refused since the last accepted request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Reject,
    Retry,
}

/// The refusals since the last accepted request.
pub(super) struct Refusals {
    max_hold: Duration,
    run: u32,
    /// Whether the server has accepted a request of the current commit.
    has_accepted: bool,
    /// The end of the current commit's hold.
    held_until: Option<Instant>,
    /// Whether the user has chosen `on_error`, which then applies without the longer hold.
    has_explicit_on_error: bool,
    /// The fingerprint of the latest refusal, until a row is accepted.
    answer: Option<u64>,
    /// The fingerprints of refusals that have proved to be about their rows.
    known: VecDeque<u64>,
}

/// Identifies an answer, whatever the IDs, times and numbers in it.
fn fingerprint(reason: &str) -> u64 {
    let words = reason.split(|letter: char| !letter.is_alphanumeric() && letter != '-');
    xxh3_64(String::from_iter(words.filter(|word| !word.contains(char::is_numeric))).as_bytes())
}

impl Refusals {
    pub fn new(max_hold: Duration, has_explicit_on_error: bool) -> Self {
        Self {
            max_hold,
            run: 0,
            has_accepted: false,
            held_until: None,
            has_explicit_on_error,
            answer: None,
            known: VecDeque::new(),
        }
    }

    /// Returns the number of consecutive refused rows.
    pub fn run(&self) -> u32 {
        self.run
    }

    fn suspects_server(&self) -> bool {
        self.run >= MIN_RUN && !self.max_hold.is_zero()
    }

    /// Returns `true` while rows are held. Only the first of them is then sent.
    pub fn is_holding(&self, now: Instant) -> bool {
        self.held_until.is_some_and(|until| now < until)
    }

    /// Records a refused row.
    pub fn refused(&mut self, reason: &str) {
        self.answer = Some(fingerprint(reason));
        self.run = self.run.saturating_add(u32::from(self.held_until.is_none()));
    }

    /// Records an accepted request. After a long run, the server may just have been repaired.
    pub fn accepted(&mut self) -> Verdict {
        let verdict = if self.suspects_server() { Verdict::Retry } else { Verdict::Reject };

        // During a hold, the accepted row is the one that was refused.
        let answer = self.answer.take().filter(|_| verdict == Verdict::Reject && self.held_until.is_none());
        if let Some(answer) = answer.filter(|answer| !self.known.contains(answer)) {
            self.known.truncate(KNOWN_ANSWERS - 1);
            self.known.push_front(answer);
        }

        (self.run, self.has_accepted, self.held_until) = (0, true, None);
        verdict
    }

    /// Records that a commit has ended with refused rows. [`Verdict::Retry`] starts a hold.
    pub fn ended(&mut self, now: Instant) -> Verdict {
        if self.held_until.take().is_some() || self.max_hold.is_zero() {
            return Verdict::Reject;
        }
        let per_row = if self.has_accepted && self.run < MIN_RUN { BRIEF_HOLD_PER_ROW } else { HOLD_PER_ROW };
        let is_doubtful = !self.has_explicit_on_error && self.answer.is_some_and(|it| !self.known.contains(&it));
        let least = if is_doubtful { DOUBTFUL_HOLD } else { Duration::ZERO };

        self.held_until = Some(now + per_row.saturating_mul(self.run).max(least).min(self.max_hold));
        Verdict::Retry
    }

    /// Records that a commit has succeeded.
    pub fn committed(&mut self) {
        (self.has_accepted, self.held_until) = (false, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(count: u32, max_hold: u64) -> Refusals {
        let mut refusals = Refusals::new(Duration::from_secs(max_hold), true);
        (0..count).for_each(|_| refusals.refused(""));
        refusals
    }

    #[test]
    fn only_a_long_run_is_sent_again_after_an_accepted_row() {
        for (count, max_hold, verdict) in
            [(9, 900, Verdict::Reject), (10, 900, Verdict::Retry), (99, 0, Verdict::Reject)]
        {
            assert_eq!(after(count, max_hold).accepted(), verdict);
        }
    }

    #[test]
    fn a_row_after_accepted_ones_is_held_briefly_unless_holds_are_off() {
        let (start, mut refusals) = (Instant::now(), after(0, 900));
        refusals.accepted();
        refusals.refused("");
        assert_eq!(refusals.ended(start), Verdict::Retry);
        assert!(refusals.is_holding(start) && !refusals.is_holding(start + Duration::from_secs(1)));
        assert_eq!(after(99, 0).ended(start), Verdict::Reject);
    }

    #[test]
    fn a_lone_row_is_held_for_long_unless_its_answer_is_known_from_an_invalid_row() {
        let start = Instant::now();
        let mut refusals = Refusals::new(Duration::from_secs(900), false);
        refusals.refused("row 17 has no name");
        refusals.accepted();

        for (reason, is_long) in
            [("row 18 has no name", false), ("bad gateway config", true), ("bad gateway config", true)]
        {
            refusals.committed();
            refusals.refused(reason);
            refusals.ended(start);
            assert_eq!(refusals.is_holding(start + Duration::from_secs(599)), is_long, "{reason}");
            refusals.accepted();
        }
    }

    #[test]
    fn a_hold_grows_with_the_run_and_each_commit_gets_one() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        for (count, end) in [(1, 10), (10, 100), (500, 900)] {
            let mut refusals = after(count, 900);
            assert_eq!(refusals.ended(start), Verdict::Retry);
            assert!(refusals.is_holding(at(end - 1)) && !refusals.is_holding(at(end)));
            assert_eq!(refusals.ended(at(end)), Verdict::Reject);
            refusals.refused("");
            assert_eq!(refusals.ended(at(end)), Verdict::Retry);
        }
    }
}
