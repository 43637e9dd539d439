//! Computes an aggregate over the frames of consecutive rows, from the rows that enter and leave them.

use std::collections::BTreeMap;
use std::ops::Range;

use squall::Value;
use squall_sql::physical::{Accumulator, Aggregate, AggregateError, Edge, Frame};

use super::multiset::{Mode, Percentile, Sorted, add_copies};
use crate::total::Total;

type Computed<T = Value> = Result<T, AggregateError>;

/// The ways in which the results of long frames may be rounded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rounding {
    /// After each row of the frame. A reader may hold such a result from an earlier release, and needs its removal.
    Sequential,
    /// In any way that depends only on the frame's rows. Otherwise, one new row would update all later results.
    Stable,
    /// In any way.
    Any,
}

/// The input of one call.
pub(super) struct Arguments<'a, R> {
    /// A partition's sorted rows.
    pub rows: &'a [R],
    pub column: usize,
    /// The state of the rows before those, if the frame has no start.
    pub past: Option<&'a Accumulator>,
}

impl<R: AsRef<[Value]>> Arguments<'_, R> {
    fn get(&self, range: Range<usize>) -> impl DoubleEndedIterator<Item = &Value> {
        self.rows[range].iter().map(|row| &row.as_ref()[self.column])
    }
}

/// A state from which any argument can be removed.
pub(super) enum Removable {
    Total(Total),
    Percentile(Percentile),
    Mode(Mode),
    /// The copies of each argument, and the state for one copy of each.
    Distinct(BTreeMap<Value, i64>, Box<Self>),
}

impl Removable {
    /// Returns `None` if the aggregate has no such state.
    pub fn new(aggregate: &Aggregate) -> Option<Self> {
        let state = if aggregate.is_invertible() {
            Self::Total(Total::new(aggregate))
        } else if aggregate.percentile_position(1).is_some() {
            Self::Percentile(Percentile::default())
        } else if aggregate.is_mode() {
            Self::Mode(Mode::default())
        } else {
            return None;
        };

        Some(if aggregate.is_distinct() { Self::Distinct(BTreeMap::new(), Box::new(state)) } else { state })
    }

    /// Adds an argument if `sign` is 1, and removes it if that is -1.
    pub fn add(&mut self, aggregate: &Aggregate, argument: &Value, sign: i64) {
        match self {
            _ if argument.is_null() => {}
            Self::Total(total) => total.add(argument, sign),
            Self::Percentile(arguments) => arguments.add(&Sorted(*aggregate, argument.clone()), sign),
            Self::Mode(arguments) => arguments.add(&Sorted(*aggregate, argument.clone()), sign),
            Self::Distinct(copies, state) => {
                let after = add_copies(copies, argument, sign);
                if after == 0 || after == sign {
                    state.add(aggregate, argument, sign);
                }
            }
        }
    }

    fn result(&mut self, aggregate: &Aggregate) -> Computed {
        match self {
            Self::Total(total) => total.finish(aggregate),
            Self::Percentile(arguments) => Ok(arguments.result(aggregate).unwrap_or_default()),
            Self::Mode(arguments) => Ok(arguments.result().unwrap_or_default()),
            Self::Distinct(_, state) => state.result(aggregate),
        }
    }
}

/// The state of the rows in a frame.
enum State {
    /// Rows can only be added.
    Growing(Accumulator),
    Removable(Removable),
    /// A queue of two stacks, for an aggregate that can merge but not subtract.
    Stacks {
        /// The state of each suffix of the older rows, longest last.
        older: Vec<Accumulator>,
        newer: Accumulator,
    },
}

/// One call's aggregate over a frame that moves through a partition.
pub(super) struct Moving {
    aggregate: Aggregate,
    is_sliding: bool,
    rounding: Rounding,
    /// The previous frame, with its state and its result.
    previous: Option<(Range<usize>, State, Computed)>,
}

impl Moving {
    pub fn new(aggregate: Aggregate, frame: Frame, rounding: Rounding) -> Self {
        Self { aggregate, is_sliding: frame.start != Edge::Unbounded, rounding, previous: None }
    }

    /// Continues a frame without a start from the state of the rows before all arguments.
    pub fn resume(aggregate: Aggregate, rounding: Rounding, mut state: Removable) -> Self {
        let result = state.result(&aggregate);
        Self { aggregate, is_sliding: false, rounding, previous: Some((0..0, State::Removable(state), result)) }
    }

    /// Returns the state that [`resume`](Self::resume) was given.
    pub fn rewind(self, arguments: &Arguments<'_, impl AsRef<[Value]>>) -> Option<Removable> {
        let Some((seen, State::Removable(mut state), _)) = self.previous else { return None };

        for argument in arguments.get(seen) {
            state.add(&self.aggregate, argument, -1);
        }
        Some(state)
    }

    /// Returns the aggregate over the rows in `range`. The arguments must begin with those of the previous call.
    pub fn result(&mut self, arguments: &Arguments<'_, impl AsRef<[Value]>>, range: Range<usize>) -> Computed {
        if let Some((seen, _, result)) = &self.previous
            && *seen == range
        {
            return result.clone();
        }

        let (seen, mut state) = match self.previous.take() {
            Some((seen, state, _)) if self.can_move(&state, &seen, &range) => (seen, state),
            _ => (range.start..range.start, self.start(arguments.past, &range)),
        };
        let result = self.advance(&mut state, arguments, &seen, &range);

        self.previous = Some((range, state, result.clone()));
        result
    }

    fn is_short(&self, range: &Range<usize>) -> bool {
        self.is_sliding && range.len() <= Frame::MAX_SHORT_ROWS
    }

    fn can_move(&self, state: &State, from: &Range<usize>, to: &Range<usize>) -> bool {
        let last_start = if let State::Growing(_) = state { from.start } else { from.end };
        (from.start..=last_start).contains(&to.start) && from.end <= to.end && self.is_short(from) == self.is_short(to)
    }

    /// Returns the state that suits a frame, without the frame's stored rows.
    fn start(&self, past: Option<&Accumulator>, range: &Range<usize>) -> State {
        let aggregate = &self.aggregate;
        let growing = || State::Growing(past.cloned().unwrap_or_else(|| aggregate.start()));

        let has_cheap_result = !aggregate.is_collection() || aggregate.counts_distinct();
        let may_reorder = match self.rounding {
            Rounding::Sequential => !aggregate.rounds(),
            Rounding::Stable => !aggregate.rounds() || aggregate.is_invertible(),
            Rounding::Any => true,
        };
        if !may_reorder || self.is_short(range) || (!self.is_sliding && has_cheap_result) {
            return growing();
        }

        match Removable::new(aggregate) {
            Some(mut state) => {
                for argument in past.map_or_default(Accumulator::arguments) {
                    state.add(aggregate, &argument, 1);
                }
                State::Removable(state)
            }
            None if aggregate.is_collection() => growing(),
            None => State::Stacks { older: Vec::new(), newer: aggregate.start() },
        }
    }

    /// Moves a state from one frame to the next, and returns its result.
    fn advance(
        &self,
        state: &mut State,
        arguments: &Arguments<'_, impl AsRef<[Value]>>,
        from: &Range<usize>,
        to: &Range<usize>,
    ) -> Computed {
        let aggregate = &self.aggregate;
        let entering = arguments.get(from.end..to.end);
        let leaving = from.start..to.start;

        match state {
            State::Growing(accumulator) => {
                entering.for_each(|argument| accumulator.update(argument));
                aggregate.finish(accumulator)
            }
            State::Removable(state) => {
                arguments.get(leaving).for_each(|argument| state.add(aggregate, argument, -1));
                entering.for_each(|argument| state.add(aggregate, argument, 1));
                state.result(aggregate)
            }
            State::Stacks { older, newer } => {
                if let Some(kept) = older.len().checked_sub(leaving.len()) {
                    older.truncate(kept);
                    entering.for_each(|argument| newer.update(argument));
                } else {
                    *older = self.suffixes(arguments, to.clone())?;
                    *newer = aggregate.start();
                }

                let mut whole = older.last().cloned().unwrap_or_else(|| aggregate.start());
                whole.merge(newer)?;
                aggregate.finish(&whole)
            }
        }
    }

    /// Returns the state of each suffix of some rows, longest last.
    fn suffixes(
        &self,
        arguments: &Arguments<'_, impl AsRef<[Value]>>,
        range: Range<usize>,
    ) -> Computed<Vec<Accumulator>> {
        let mut suffixes = Vec::with_capacity(range.len());

        for argument in arguments.get(range).rev() {
            // The earlier row comes first, because `first_value` and `last_value` depend on the order.
            let mut suffix = self.aggregate.start();
            suffix.update(argument);
            if let Some(rest) = suffixes.last() {
                suffix.merge(rest)?;
            }
            suffixes.push(suffix);
        }
        Ok(suffixes)
    }
}
