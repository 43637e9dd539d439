//! A history of client requests, with their times and responses.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use super::register::{Answer, Request};

/// The invocation of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The client that sent the request.
    pub client: u32,
    /// The topology that the request is about.
    pub topology: String,
    /// The request.
    pub request: Request,
    /// The logical time of the call.
    pub at: u64,
}

/// A request and its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The invocation.
    pub call: Call,
    /// The outcome.
    pub outcome: Outcome,
}

/// The outcome of an operation, as the caller sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The caller got an answer.
    Returned {
        /// The logical time of the return.
        at: u64,
        /// The answer.
        answer: Answer,
    },
    /// The caller got no answer. The operation may take effect at any time after the call, or never.
    Unknown,
}

impl Operation {
    /// Returns the answer, if there was one.
    pub const fn answer(&self) -> Option<&Answer> {
        match &self.outcome {
            Outcome::Returned { answer, .. } => Some(answer),
            Outcome::Unknown => None,
        }
    }

    /// Returns the logical time of the answer, if there was one.
    pub const fn returned_at(&self) -> Option<u64> {
        match self.outcome {
            Outcome::Returned { at, .. } => Some(at),
            Outcome::Unknown => None,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call { client, request, at, .. } = &self.call;
        match &self.outcome {
            Outcome::Returned { at: end, answer } => {
                write!(f, "{at:>6}–{end:<6} client {client}: {request:?} → {answer:?}")
            }
            Outcome::Unknown => write!(f, "{at:>6}–       client {client}: {request:?} → ?"),
        }
    }
}

/// The operations of a finished run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    operations: Vec<Operation>,
}

impl History {
    /// Creates a history from its operations.
    pub const fn new(operations: Vec<Operation>) -> Self {
        Self { operations }
    }

    /// Returns all operations in call order.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Groups the operations by topology. Unanswered reads constrain nothing, and are omitted.
    pub fn by_topology(&self) -> BTreeMap<String, Vec<Operation>> {
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        let tells = |it: &&Operation| it.call.request != Request::Get || it.answer().is_some();
        for operation in self.operations.iter().filter(tells) {
            parts.entry(operation.call.topology.clone()).or_default().push(operation.clone());
        }
        parts
    }

    /// Returns the number of answered operations.
    pub fn answered(&self) -> usize {
        self.operations.iter().filter(|it| it.outcome != Outcome::Unknown).count()
    }
}

/// Records the operations of concurrent clients. Clones share one history.
#[derive(Clone, Debug, Default)]
pub struct Recorder(Arc<Mutex<Tape>>);

#[derive(Debug, Default)]
struct Tape {
    clock: u64,
    operations: Vec<Operation>,
}

/// A call that has not returned. If it is dropped without an answer, its outcome stays unknown.
#[derive(Debug)]
pub struct InFlight {
    recorder: Recorder,
    place: usize,
}

impl Recorder {
    /// Records a call. Use it just before sending the request.
    pub fn call(&self, client: u32, topology: &str, request: Request) -> InFlight {
        let place = self.with(|tape| {
            let call = Call { client, topology: topology.to_owned(), request, at: tape.tick() };
            tape.operations.push(Operation { call, outcome: Outcome::Unknown });
            tape.operations.len() - 1
        });
        InFlight { recorder: self.clone(), place }
    }

    /// Returns the number of calls so far.
    pub fn calls(&self) -> usize {
        self.with(|tape| tape.operations.len())
    }

    /// Returns the history so far. Calls in flight have an unknown outcome.
    pub fn history(&self) -> History {
        History::new(self.with(|tape| tape.operations.clone()))
    }

    fn with<T>(&self, work: impl FnOnce(&mut Tape) -> T) -> T {
        work(&mut self.0.lock())
    }
}

impl Tape {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }
}

impl InFlight {
    /// Records the answer.
    pub fn returned(self, answer: Answer) {
        self.recorder.with(|tape| {
            let at = tape.tick();
            tape.operations[self.place].outcome = Outcome::Returned { at, answer };
        });
    }
}
