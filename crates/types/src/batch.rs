//! Batches of rows sent between tasks. A flat layout avoids one allocation per tuple.

use crate::{EdgeId, KeyGroup, RootId, TaskId, Timestamp, Value};

/// The data that acking needs for a row: its root and its own edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Anchor {
    /// The root, or [`RootId::NONE`] for a row that isn't tracked.
    pub root: RootId,
    /// This row's edge in that root's tree.
    pub edge: EdgeId,
}

impl Anchor {
    /// The anchor of a row that isn't tracked.
    pub const NONE: Self = Self { root: RootId::NONE, edge: EdgeId::ZERO };
}

/// A row's sending and receiving task, within the two lanes that a batch connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    /// The receiving task, as an index into the receiving lane's tasks.
    pub task: u16,
    /// The key group that the router found, for keyed edges.
    pub group: KeyGroup,
    /// The emitting task, as an index into the sending lane's tasks.
    pub source: u16,
}

impl Route {
    /// The route of every row in a batch that has no routes.
    pub const FIRST: Self = Self { task: 0, group: KeyGroup::NONE, source: 0 };
}

/// A control message that applies to all earlier rows of its stream. A mark ends a batch, so it stays in order with the
/// rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// No row with an earlier event time follows. [`Timestamp::MAX`] ends the input.
    Watermark(Timestamp),
    /// The sender is idle, at this watermark if it has one. It does not hold back its receivers until it sends another
    /// watermark.
    Idle(Option<Timestamp>),
    /// The sender is idle, but its producer may only have stalled. It holds back its receivers until another sender has
    /// continued and the grace period has passed.
    Paused {
        /// The sender's watermark, or [`Timestamp::MIN`] if it has none.
        at: Timestamp,
        /// The time that the sender gets to resume, in milliseconds.
        grace_ms: u32,
    },
    /// The lowest time to which the sender's watermark can go back. It is sent before the watermark.
    Floor(Timestamp),
    /// The sender is active again, and withdraws the watermarks that it sent above this time.
    Rewind(Timestamp),
    /// The barrier of the checkpoint with this number. The checkpoint includes exactly the rows before it.
    Barrier(u64),
    /// No more rows follow on the route with this slot-assigned number. This mark never leaves the slot.
    Ended(u64),
    /// All rows that this task sent from its old slot before a migration have arrived. This mark never leaves the
    /// receiving slot.
    Left(TaskId),
}

impl Mark {
    /// Returns the watermark that this mark carries.
    pub fn watermark(self) -> Option<Timestamp> {
        match self {
            Self::Watermark(to) => Some(to),
            Self::Idle(to) => to,
            Self::Paused { at, .. } => (at > Timestamp::MIN).then_some(at),
            Self::Floor(_) | Self::Rewind(_) | Self::Barrier(_) | Self::Ended(_) | Self::Left(_) => None,
        }
    }

    /// Returns `true` if the sender is idle, which includes a pause.
    pub fn is_idle(self) -> bool {
        matches!(self, Self::Idle(_) | Self::Paused { .. })
    }

    /// Returns `true` for a mark that replaces its sender's watermark and state of idleness.
    pub fn is_event_time(self) -> bool {
        self.is_idle() || matches!(self, Self::Watermark(_))
    }

    /// Applies `change` to the watermark of an event-time mark. Other marks are unchanged.
    #[must_use]
    pub fn map_watermark(self, change: impl FnOnce(Timestamp) -> Timestamp) -> Self {
        match self {
            Self::Watermark(to) => Self::Watermark(change(to)),
            Self::Idle(to) => Self::Idle(to.map(change)),
            Self::Paused { at, grace_ms } => Self::Paused { at: change(at), grace_ms },
            other => other,
        }
    }

    /// Combines the event-time marks of several senders into the minimum over the active ones. If all unfinished
    /// senders are idle, so is the result, at their highest watermark. Returns `None` if a sender has no mark.
    pub fn combine(senders: impl IntoIterator<Item = Option<Self>>) -> Option<Self> {
        let (mut minimum, mut idle) = (Timestamp::MAX, None);
        for sender in senders {
            match sender? {
                Self::Watermark(at) => minimum = minimum.min(at),
                other => idle = Some(other.after(idle)),
            }
        }
        Some(idle.filter(|_| minimum == Timestamp::MAX).unwrap_or(Self::Watermark(minimum)))
    }

    /// Combines an event-time mark with the same sender's previous mark. The result has the higher watermark, and is
    /// idle if the newer mark is.
    #[must_use]
    pub fn after(self, previous: Option<Self>) -> Self {
        let before = previous.and_then(Self::watermark);
        match self {
            Self::Idle(None) => Self::Idle(before),
            other => other.map_watermark(|to| before.map_or(to, |before| before.max(to))),
        }
    }

    /// Returns a sender's event-time mark after it has [rewound](Self::Rewind) to `to`. A mark for the end of input is
    /// unchanged.
    #[must_use]
    pub fn rewound(self, to: Timestamp) -> Self {
        match self.watermark() {
            Some(Timestamp::MAX) => self,
            watermark => Self::Watermark(watermark.unwrap_or(Timestamp::MIN).min(to)),
        }
    }
}

/// The event-time state of a row's split at the time when the row was read. Only rows that were behind their split's
/// watermark have one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Behind {
    /// The split's watermark.
    pub watermark: Timestamp,
    /// The split's newest event time.
    pub newest: Timestamp,
    /// Whether most of the split's recent rows were behind.
    pub is_common: bool,
}

impl Behind {
    /// Returns a row's entry in a column such as [`Batch::behind`], if it has one.
    #[inline]
    pub fn of(column: &[(u32, Self)], row: u32) -> Option<Self> {
        column.binary_search_by_key(&row, |(row, _)| *row).ok().map(|at| column[at].1)
    }
}

/// Rows of one stream, sent from one lane to another.
///
/// The columns are parallel: row `i` has `values[i * width..][..width]`, `anchors[i]` and `routes[i]`. If `anchors` is
/// empty, no row is tracked. If `routes` is empty, every row has [`Route::FIRST`].
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The index of the receiving component's input.
    pub input: u16,
    /// The sending lane's index among this input's senders. Marks are tracked per sender.
    pub sender: u16,
    /// The number of values in each row.
    pub width: u16,
    /// Number of rows (a row may have no values).
    pub rows: u32,
    /// All rows' values.
    pub values: Vec<Value>,
    /// One anchor per row, or empty.
    pub anchors: Vec<Anchor>,
    /// Anchors of rows that have more than one, by ascending row.
    pub more_anchors: Vec<(u32, Anchor)>,
    /// The rows that were behind their split's watermark, in ascending order.
    pub behind: Vec<(u32, Behind)>,
    /// One route per row, or empty.
    pub routes: Vec<Route>,
    /// The heap memory of the values, in bytes.
    pub heap_bytes: usize,
    /// The time at which the batch was sent, in nanoseconds of the process's clock.
    pub sent_ns: u64,
    /// The mark that follows the last row.
    pub mark: Option<Mark>,
}

impl Batch {
    /// Returns `true` if the batch has no rows and no mark.
    pub fn is_empty(&self) -> bool {
        self.rows == 0 && self.mark.is_none()
    }

    /// Returns the batch's memory use in bytes.
    pub fn bytes(&self) -> usize {
        self.heap_bytes
            + self.values.len() * size_of::<Value>()
            + self.anchors.len() * size_of::<Anchor>()
            + self.more_anchors.len() * size_of::<(u32, Anchor)>()
            + self.behind.len() * size_of::<(u32, Behind)>()
            + self.routes.len() * size_of::<Route>()
    }

    /// Returns the values of row `i`.
    #[inline]
    pub fn row(&self, i: usize) -> &[Value] {
        let width = self.width as usize;
        &self.values[i * width..][..width]
    }

    /// Returns the route of row `i`.
    #[inline]
    pub fn route(&self, i: usize) -> Route {
        self.routes.get(i).copied().unwrap_or(Route::FIRST)
    }

    /// Returns the first anchor of row `i`.
    #[inline]
    pub fn anchor(&self, i: usize) -> Anchor {
        self.anchors.get(i).copied().unwrap_or(Anchor::NONE)
    }

    /// Empties the batch and keeps its buffers.
    pub fn clear(&mut self) {
        self.rows = 0;
        self.values.clear();
        self.anchors.clear();
        self.more_anchors.clear();
        self.behind.clear();
        self.routes.clear();
        self.heap_bytes = 0;
        self.mark = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn anchor(root: u64) -> Anchor {
        Anchor { root: RootId::from_bits(root), edge: EdgeId::from_bits(root) }
    }

    /// Three rows of two values, all of whose columns are filled.
    fn full() -> Batch {
        let route = |task| Route { task, group: KeyGroup::new(7), source: 1 };
        Batch {
            width: 2,
            rows: 3,
            values: (0..6).map(Value::Int).collect(),
            anchors: (1..=3).map(anchor).collect(),
            more_anchors: vec![(1, anchor(9))],
            behind: Vec::new(),
            routes: (0..3).map(route).collect(),
            heap_bytes: 100,
            mark: Some(Mark::Barrier(1)),
            ..Batch::default()
        }
    }

    #[test]
    fn row_accessors_return_values_anchor_and_route() {
        let batch = full();
        assert_eq!(batch.row(1), [Value::Int(2), Value::Int(3)]);
        assert_eq!(batch.anchor(1), anchor(2));
        assert_eq!((batch.route(1).task, batch.route(1).group), (1, KeyGroup::new(7)));
    }

    #[test]
    fn rows_without_anchors_or_routes_are_untracked_and_go_to_the_first_task() {
        let batch = Batch { rows: 2, ..Batch::default() };
        assert_eq!(batch.row(1), []);
        assert_eq!((batch.anchor(1), batch.route(1)), (Anchor::NONE, Route::FIRST));
        assert!(!batch.anchor(1).root.is_some() && !batch.route(1).group.is_some());
    }

    #[test]
    fn a_batch_with_only_a_mark_is_not_empty() {
        assert!(Batch::default().is_empty());
        assert!(!Batch { rows: 1, ..Batch::default() }.is_empty());
        assert!(!Batch { mark: Some(Mark::Watermark(Timestamp::MAX)), ..Batch::default() }.is_empty());
    }

    #[test]
    fn size_includes_all_columns_and_heap_memory() {
        let columns = 6 * size_of::<Value>() + 3 * size_of::<Anchor>() + 3 * size_of::<Route>();
        assert_eq!(full().bytes(), 100 + columns + size_of::<(u32, Anchor)>());
    }

    #[test]
    fn clear_keeps_the_buffers() {
        let mut batch = full();
        let buffers = (batch.values.as_ptr(), batch.anchors.as_ptr(), batch.routes.as_ptr());
        batch.clear();
        assert!(batch.is_empty() && batch.bytes() == 0 && batch.more_anchors.is_empty());
        assert_eq!((batch.values.as_ptr(), batch.anchors.as_ptr(), batch.routes.as_ptr()), buffers);
    }
}
