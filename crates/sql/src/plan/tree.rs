//! The relational tree. Each node derives its columns, its event time, its unique keys, and whether it updates rows.
//!
//! Nodes are immutable and shared, so a `WITH` query that is read twice is one node with two parents.

use std::rc::Rc;

use squall_types::{Column, DataType, Value};

use super::predicate::{Predicate, Shifted};
use super::schema::StreamSchema;
use super::stage::{Aggregate, Item, JoinKind, Limit, OverCall, OverMode, Ranking, SortOrder, Step, Window};
use crate::Expr;

/// The columns that a window adds.
pub(super) const WINDOW_COLUMNS: [&str; 3] = ["window_start", "window_end", "window_time"];
/// The column that [`Kind::Watermark`] adds.
pub(super) const WATERMARK: &str = "current_watermark";
/// A node remembers at most this many unique keys.
const MAX_KEYS: usize = 16;

pub(super) type Plan = Rc<Node>;

/// The meaning of a timestamp column.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Time {
    /// Whether the watermark refers to the column.
    pub event: bool,
    /// The microseconds from the column to `window_time`, if the column identifies the row's window.
    pub window: Option<i64>,
    /// Whether the column is the time at which its row arrived.
    pub arrival: bool,
    /// Whether the column is a date and time without a zone.
    pub local: bool,
}

impl Time {
    pub fn is_event_time(self) -> bool {
        self.event || self.window == Some(0)
    }

    /// Returns the roles of [`WINDOW_COLUMNS`]. Sessions have no fixed size.
    pub fn of_window(size: Option<i64>) -> [Self; 3] {
        [size.map(|size| size - 1), Some(-1), Some(0)].map(|window| Self { window, ..Self::default() })
    }

    /// Returns the role of the column in rows that are emitted at any later time.
    fn delayed(self) -> Self {
        Self { local: self.local, ..Self::default() }
    }

    /// Returns the role of the column in rows that are held until their window closes.
    fn windowed(self) -> Self {
        Self { window: self.window, ..self.delayed() }
    }
}

pub(super) struct Node {
    pub kind: Kind,
    pub columns: Vec<Column>,
    pub times: Vec<Time>,
    /// Whether rows can be removed.
    pub updates: bool,
    /// Sets of columns that identify a row. An empty set means that there is at most one row.
    pub keys: Vec<Vec<usize>>,
    /// The length of the longest path to a leaf.
    pub depth: usize,
}

pub(super) enum Kind {
    Scan(String, StreamSchema),
    /// A lookup table. It can only be the right side of a join.
    Table(String, Vec<Column>),
    Values(Vec<Column>, Vec<Vec<Value>>),
    Filter(Plan, Vec<Expr>),
    Project(Plan, Vec<(Item, Column)>),
    /// `UNNEST`, a window, or another step that repeats rows or appends columns.
    Extend(Plan, Step, Vec<Column>),
    /// Appends the watermark at which each row arrives.
    Watermark(Plan),
    Union(Vec<Plan>),
    Aggregate(Plan, Aggregation),
    Join(Plan, Plan, Join),
    Over(Plan, Over),
}

/// A value that an operator computes from its input row.
#[derive(Clone)]
pub(super) struct Operand {
    /// The canonical text of the key or of the whole call.
    pub text: String,
    /// The text as written.
    pub label: String,
    pub item: Item,
    /// The type of the key or of the call's result.
    pub data_type: DataType,
}

impl Operand {
    pub fn of_column(plan: &Node, column: usize) -> Self {
        let Column { name, data_type, .. } = plan.columns[column].clone();
        Self { text: format!("{name}:{}", data_type.base()), label: name, item: Item::Column(column), data_type }
    }

    fn column(&self) -> Column {
        Column::new(self.label.as_str(), self.data_type)
    }
}

/// Produces the keys, then [`WINDOW_COLUMNS`] if it has a window, then the aggregates. Without keys, it has one null key.
#[derive(Clone)]
pub(super) struct Aggregation {
    pub keys: Vec<Operand>,
    pub calls: Vec<(Aggregate, Operand)>,
    pub grouping: Grouping,
}

#[derive(Clone, Copy)]
pub(super) enum Grouping {
    /// By the keys and a window over this event time column.
    Window(Window, usize),
    /// By keys that include the rows' window: this key, which is this many microseconds from `window_time`.
    WindowKey(usize, i64),
    /// By the keys alone. As the last step of a query over appended rows, it emits a result after each row.
    Running,
    /// By the keys alone.
    All,
}

#[derive(Clone)]
pub(super) struct Join {
    pub kind: JoinKind,
    /// The whole condition, over the left columns followed by the right ones.
    pub predicates: Vec<Predicate>,
    pub strategy: Strategy,
    /// Pairs of values that must be equal, each computed from its own side, and their canonical text.
    pub keys: Vec<(Item, Item, String)>,
    /// The predicates that neither the keys nor the strategy enforce.
    pub others: Vec<Expr>,
}

/// The way in which a join runs. Each time is a column of its own side.
#[derive(Clone, Copy)]
pub(super) enum Strategy {
    Lookup,
    /// `right time - left time` is from `lower` to `upper`.
    Interval {
        left: Shifted,
        right: Shifted,
        lower: i64,
        upper: i64,
    },
    Temporal {
        left: usize,
        right: usize,
        /// See [`TemporalJoin::is_table`](super::stage::TemporalJoin::is_table).
        is_table: bool,
    },
    /// Each left row meets the right rows that exist when it is processed.
    Current,
    Regular,
}

/// Appends the result of each call to the input row.
#[derive(Clone)]
pub(super) struct Over {
    pub partition: Vec<Item>,
    pub order: Vec<(Item, SortOrder)>,
    pub calls: Vec<(OverCall<Item>, Column)>,
    pub limit: Option<Limit>,
    pub mode: OverMode,
    pub by_arrival: bool,
    /// The canonical text of the calls.
    pub text: String,
    /// For `QUALIFY` over a window: the canonical texts of the first input columns.
    pub selected: Vec<String>,
}

impl Kind {
    pub fn inputs(&self) -> Vec<&Plan> {
        match self {
            Self::Scan(..) | Self::Table(..) | Self::Values(..) => Vec::new(),
            Self::Filter(input, _)
            | Self::Project(input, _)
            | Self::Extend(input, ..)
            | Self::Watermark(input)
            | Self::Aggregate(input, _)
            | Self::Over(input, _) => vec![input],
            Self::Union(inputs) => inputs.iter().collect(),
            Self::Join(left, right, _) => vec![left, right],
        }
    }

    /// Derives the properties of the node.
    pub fn plan(self) -> Plan {
        let inputs = self.inputs();
        let depth = 1 + inputs.iter().map(|input| input.depth).max().unwrap_or(0);
        let mut it = match inputs.first() {
            Some(first) => Derived {
                columns: first.columns.clone(),
                times: first.times.clone(),
                updates: inputs.iter().any(|input| input.updates),
                keys: first.keys.clone(),
            },
            None => Derived::default(),
        };
        match &self {
            Self::Scan(_, schema) => it = Derived::scan(schema),
            Self::Table(_, columns) | Self::Values(columns, _) => it.append(columns.iter().cloned()),
            Self::Filter(..) => {}
            Self::Project(input, items) => it.project(input, items),
            Self::Extend(_, step, columns) => it.extend(step, columns),
            Self::Watermark(_) => it.append([Column::new(WATERMARK, DataType::Timestamp)]),
            Self::Union(inputs) => it.union(inputs),
            Self::Aggregate(input, aggregation) => it.aggregate(input, aggregation),
            Self::Join(left, right, join) => it.join(left, right, join),
            Self::Over(input, over) => it.over(input, over),
        }
        let Derived { columns, mut times, updates, mut keys } = it;
        if updates {
            times.iter_mut().for_each(|time| *time = time.delayed());
        }
        keys.sort_by_key(Vec::len);
        keys.dedup();
        keys.truncate(MAX_KEYS);
        Rc::new(Node { kind: self, columns, times, updates, keys, depth })
    }
}

impl Node {
    pub fn width(&self) -> usize {
        self.columns.len()
    }

    /// Returns a column's position and type.
    pub fn typed(&self, column: usize) -> (usize, DataType) {
        (column, self.columns[column].data_type)
    }

    /// Returns the role of a value that is computed from a row.
    pub fn time_of(&self, item: &Item) -> Time {
        match item {
            Item::Column(column) => self.times[*column],
            _ => Time { local: item.is_local(&|column| self.times[column].local), ..Time::default() },
        }
    }

    /// Returns `true` if a value that is computed from a row is the constant `NULL`.
    fn is_null(&self, item: &Item) -> bool {
        match (item, &self.kind) {
            (Item::Constant(value), _) => value.is_null(),
            (Item::Expr(expr), _) => expr.as_constant().is_some_and(Value::is_null),
            (Item::Converted(_, _, item), _) => self.is_null(item),
            (Item::Column(column), Kind::Project(input, items)) => input.is_null(&items[*column].0),
            _ => false,
        }
    }

    pub fn is_identified_by(&self, columns: &[usize]) -> bool {
        self.keys.iter().any(|key| key.iter().all(|column| columns.contains(column)))
    }
}

/// Keeps the given columns, in that order.
pub(super) fn select(input: Plan, columns: impl IntoIterator<Item = usize>) -> Plan {
    let items = columns.into_iter().map(|column| (Item::Column(column), input.columns[column].clone())).collect();
    Kind::Project(input, items).plan()
}

/// Appends computed columns.
pub(super) fn append(input: Plan, added: impl IntoIterator<Item = (Item, Column)>) -> Plan {
    let items = (0..).map(Item::Column).zip(input.columns.iter().cloned()).chain(added).collect();
    Kind::Project(input, items).plan()
}

/// Returns the names of the columns, with a number after each name that an earlier column has.
pub(super) fn unique_names<'a>(columns: impl IntoIterator<Item = &'a Column>) -> Vec<String> {
    let mut counts = std::collections::BTreeMap::<&str, usize>::new();
    let name = |column: &'a Column| match *counts.entry(&column.name).and_modify(|count| *count += 1).or_insert(1) {
        1 => column.name.clone(),
        count => format!("{}_{count}", column.name),
    };
    columns.into_iter().map(name).collect()
}

#[derive(Default)]
struct Derived {
    columns: Vec<Column>,
    times: Vec<Time>,
    updates: bool,
    keys: Vec<Vec<usize>>,
}

impl Derived {
    fn scan(schema: &StreamSchema) -> Self {
        let time = |index: usize| Time {
            event: schema.event_time == Some(index),
            window: schema.window.iter().find(|(own, _)| *own == index).map(|(_, offset)| *offset),
            arrival: schema.arrival_time == Some(index),
            local: schema.local.contains(&index),
        };
        let times = (0..schema.columns.len()).map(time).collect();
        let keys = schema.unique_keys().chain(&schema.row_keys).cloned().collect();
        Self { columns: schema.columns.clone(), times, updates: schema.is_updating(), keys }
    }

    fn append(&mut self, columns: impl IntoIterator<Item = Column>) {
        self.columns.extend(columns);
        self.times.resize(self.columns.len(), Time::default());
    }

    fn project(&mut self, input: &Node, items: &[(Item, Column)]) {
        let position = |column: &usize| items.iter().position(|(item, _)| item.as_column() == Some(*column));
        self.keys = input.keys.iter().filter_map(|key| key.iter().map(position).collect()).collect();
        self.columns = items.iter().map(|(_, column)| column.clone()).collect();
        self.times = items.iter().map(|(item, _)| input.time_of(item)).collect();
    }

    fn extend(&mut self, step: &Step, columns: &[Column]) {
        let width = self.columns.len();
        let windows = match step {
            Step::Windows { time, window } => Some((*time, Some(window.size))),
            Step::Spans { time, spans } => Some((*time, spans.size())),
            _ => None,
        };
        if let Some((time, size)) = windows {
            let is_timed = self.times[time].is_event_time();
            self.times.iter_mut().for_each(|it| *it = Time { event: it.is_event_time(), window: None, ..*it });
            self.times.extend(Time::of_window(size).map(|it| if is_timed { it } else { it.delayed() }));
            self.keys.iter_mut().for_each(|key| key.push(width + 1));
        } else if let Step::WindowTime { .. } = step {
            self.times.push(Time { event: true, window: Some(0), ..Time::default() });
        } else {
            self.keys.clear();
        }
        self.append(columns.iter().cloned());
    }

    fn union(&mut self, inputs: &[Plan]) {
        self.keys.clear();
        for (time, other) in inputs.iter().flat_map(|input| input.times.iter().enumerate()) {
            let own = self.times[time];
            self.times[time] = Time {
                event: own.is_event_time() && other.is_event_time(),
                window: own.window.filter(|offset| other.window == Some(*offset)),
                arrival: false,
                local: own.local || other.local,
            };
        }
        for (column, time) in self.times.iter_mut().enumerate().filter(|(_, time)| time.local) {
            time.local = inputs.iter().all(|input| input.times[column].local || input.is_null(&Item::Column(column)));
        }
    }

    fn aggregate(&mut self, input: &Node, Aggregation { keys, calls, grouping }: &Aggregation) {
        let keeps_window = matches!(grouping, Grouping::WindowKey(..));
        let time = |key: &Operand| input.time_of(&key.item);
        self.times = keys.iter().map(time).map(if keeps_window { Time::windowed } else { Time::delayed }).collect();
        self.columns = keys.iter().map(Operand::column).collect();
        self.append(keys.is_empty().then(|| Column::new("key", DataType::Bool)));
        self.keys = vec![(0..keys.len()).collect()];
        match grouping {
            Grouping::Window(window, _) => {
                let (size, first) =
                    (if let Window::Fixed(it) = window { Some(it.size) } else { None }, self.times.len());
                self.keys = (first..first + 3).map(|column| (0..keys.len()).chain([column]).collect()).collect();
                self.times.extend(Time::of_window(size));
                self.append(WINDOW_COLUMNS.map(|name| Column::new(name, DataType::Timestamp)));
            }
            Grouping::WindowKey(..) => {}
            Grouping::Running | Grouping::All => self.updates |= !calls.is_empty(),
        }
        for (_, call) in calls {
            let local = call.data_type == DataType::Timestamp && time(call).local;
            self.times.push(Time { local, ..Time::default() });
            self.columns.push(call.column());
        }
    }

    fn join(&mut self, left: &Node, right: &Node, join: &Join) {
        let (width, is_inner) = (left.width(), join.kind == JoinKind::Inner);
        if join.kind.has_pairs() {
            self.columns.extend(right.columns.iter().cloned());
            self.times.extend(right.times.iter().map(|time| time.delayed()));
            self.keys = pair_keys(left, right, join);
        } else if join.kind == JoinKind::Mark {
            self.append([Column::new("exists", DataType::Bool)]);
        }
        match join.strategy {
            Strategy::Lookup => {}
            // The join holds its watermark back far enough for these two columns only.
            Strategy::Interval { left: (left_time, left_shift), right: (right_time, right_shift), .. } => {
                let keeps_window = left.times[left_time].window == Some(left_shift);
                for (index, time) in self.times.iter_mut().enumerate() {
                    let event = (index, left_shift) == (left_time, 0)
                        || (is_inner && (index, right_shift) == (width + right_time, 0));
                    *time = Time { event, window: time.window.filter(|_| keeps_window), ..time.delayed() };
                }
            }
            Strategy::Temporal { left, .. } => self.keep_only(left),
            Strategy::Current => {
                self.times.iter_mut().for_each(|time| *time = time.delayed());
                (self.updates, self.keys) = (false, Vec::new());
            }
            Strategy::Regular => {
                self.times.iter_mut().for_each(|time| *time = time.delayed());
                self.updates |= !matches!(join.kind, JoinKind::Inner | JoinKind::Semi);
            }
        }
    }

    /// Records that rows are held until the watermark reaches this column.
    fn keep_only(&mut self, column: usize) {
        let times = self.times.iter_mut().enumerate();
        times.for_each(|(index, time)| *time = Time { event: index == column, ..time.delayed() });
    }

    fn over(&mut self, input: &Node, over: &Over) {
        let width = self.columns.len();
        match (over.mode, over.order.first()) {
            (OverMode::InOrder, Some((Item::Column(column), _))) if !over.by_arrival => self.keep_only(*column),
            (OverMode::InOrder, _) => self.times.iter_mut().for_each(|time| *time = time.delayed()),
            (OverMode::Window { .. }, _) => self.times.iter_mut().for_each(|time| *time = time.windowed()),
            (OverMode::Updating, _) => self.updates = true,
        }
        for partition in partition_keys(input, over) {
            let number = over.calls.iter().position(|(call, _)| matches!(call, OverCall::Rank(Ranking::Row)));
            self.keys.extend(number.map(|call| partition.iter().copied().chain([width + call]).collect()));
            let is_single = over.limit.is_some_and(|it| it.ranking == Ranking::Row && it.first == it.last);
            self.keys.extend(is_single.then_some(partition));
        }
        for (call, column) in &over.calls {
            let is_time = column.data_type == DataType::Timestamp;
            let local = is_time && call.argument().is_some_and(|item| input.time_of(item).local);
            self.times.push(Time { local, ..Time::default() });
            self.columns.push(column.clone());
        }
    }
}

/// Returns the sets of columns that identify a partition.
fn partition_keys(input: &Node, over: &Over) -> Vec<Vec<usize>> {
    let Some(partition) = over.partition.iter().map(Item::as_column).collect::<Option<Vec<_>>>() else {
        return Vec::new();
    };
    // A projection can repeat a column, and the columns that identify a window determine each other.
    let first_copy = |column: usize| {
        let Kind::Project(_, items) = &input.kind else { return None };
        let source = items[column].0.as_column()?;
        items.iter().position(|(item, _)| item.as_column() == Some(source))
    };
    let is_window = |column: &usize| input.times[*column].window.is_some();
    let with_window = |window: usize| {
        let replace = |column: &usize| if is_window(column) { window } else { first_copy(*column).unwrap_or(*column) };
        partition.iter().map(replace).collect::<Vec<_>>()
    };
    (0..input.width()).filter(is_window).map(with_window).chain([partition.clone()]).collect()
}

/// Returns the unique keys of a join that produces pairs.
fn pair_keys(left: &Node, right: &Node, join: &Join) -> Vec<Vec<usize>> {
    if join.kind == JoinKind::Full {
        return Vec::new();
    }
    let (width, is_inner) = (left.width(), join.kind == JoinKind::Inner);
    let left_columns: Vec<_> = join.keys.iter().filter_map(|(left, ..)| left.as_column()).collect();
    let right_columns: Vec<_> = join.keys.iter().filter_map(|(_, right, _)| right.as_column()).collect();
    let right_keys = || right.keys.iter().map(|key| key.iter().map(|column| width + column).collect::<Vec<_>>());
    let mut keys = Vec::new();
    if right.is_identified_by(&right_columns) || matches!(join.strategy, Strategy::Temporal { .. }) {
        keys.extend(left.keys.iter().cloned());
    }
    if is_inner && left.is_identified_by(&left_columns) {
        keys.extend(right_keys());
    }
    keys.extend(left.keys.iter().flat_map(|own| right_keys().map(move |other| [own.clone(), other].concat())));
    // In an inner join, either of two equal columns can stand in a key.
    let pairs = join.keys.iter().filter_map(|(left, right, _)| Some((left.as_column()?, width + right.as_column()?)));
    for (from, to) in pairs.filter(|_| is_inner).flat_map(|(a, b)| [(a, b), (b, a)]) {
        let replace = |key: &Vec<usize>| key.iter().map(|column| if *column == from { to } else { *column }).collect();
        keys.extend(keys.iter().take(MAX_KEYS).filter(|key| key.contains(&from)).map(replace).collect::<Vec<_>>());
    }
    keys
}
