//! Declarations of a component's output streams and keyed state.

use squall_engine::state::{self, StateKey, StateValue, TimeDomain};
use squall_types::topology::{Config, Entry, Fields, Form, StreamDecl, Tables};
use squall_types::{IntoRow, StreamId};

use crate::output::reject::{self, OnError, REJECTED};

/// Returns the declaration of a table in the state store. It includes `kind`, so that a later version cannot open the
/// table as another kind.
pub(super) fn stored_entry<V: StateValue>(kind: &str) -> Entry {
    Entry { key: Form::new(kind), ..state::entry::<(), V>() }
}

/// The label of a value table in the state store. Each kind of table has such a label. Error messages show it as the
/// table's key type, and masters recognize stored tables by its first word.
pub(super) const VALUES: &str = "stored key";
pub(super) const MAPS: &str = "stored key and sort key";
pub(super) const TIMERS: &str = "stored timer";

/// Collects the declarations of a component's output streams and keyed state tables.
#[derive(Debug, Default)]
pub struct Declarer {
    streams: Vec<StreamDecl>,
    keeps: Tables,
    on_error: Option<OnError>,
}

impl Declarer {
    /// Creates an empty declarer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares the default stream with the fields of a row type (one that derives `Tuple`).
    pub fn emits<R: IntoRow>(&mut self) -> &mut Self {
        self.stream("default", R::fields().unwrap_or_default())
    }

    /// Declares a named stream with the fields of a row type.
    pub fn emits_on<R: IntoRow>(&mut self, stream: &str) -> &mut Self {
        self.stream(stream, R::fields().unwrap_or_default())
    }

    /// Declares a stream by the names of its fields.
    pub fn stream<S: AsRef<str>>(&mut self, stream: &str, fields: impl IntoIterator<Item = S>) -> &mut Self {
        self.declare(stream, fields, false)
    }

    /// Declares a direct stream, on which the sender chooses each row's receiving task.
    pub fn direct_stream<S: AsRef<str>>(&mut self, stream: &str, fields: impl IntoIterator<Item = S>) -> &mut Self {
        self.declare(stream, fields, true)
    }

    fn declare<S: AsRef<str>>(&mut self, id: &str, fields: impl IntoIterator<Item = S>, direct: bool) -> &mut Self {
        self.streams.push(StreamDecl { id: StreamId::new(id), fields: Fields::new(fields), direct });
        self
    }

    /// Declares a keyed state table, which `prepare` then opens by name.
    ///
    /// The table's types are stored with the topology, so an upgrade that cannot read the existing state is rejected
    /// before it changes anything.
    pub fn keyed_state<K: StateKey, V: StateValue>(&mut self, table: &str) -> &mut Self {
        self.keeps.insert(table.into(), state::entry::<K, V>());
        self
    }

    /// Declares a set of keyed timers, which `prepare` then opens by name. Timers have the same requirements as
    /// [keyed state](Self::keyed_state), and move with it.
    pub fn timers<K: StateKey>(&mut self, name: &str, domain: TimeDomain) -> &mut Self {
        self.keeps.insert(state::timer_table(name, domain).into(), state::timer_entry::<K>());
        self
    }

    /// Declares a table with a value for each key, which [`value_state`](super::BoltContext::value_state) then opens.
    /// Unlike [`keyed_state`](Self::keyed_state), it can exceed memory, and checkpoints copy only its changes.
    pub fn value_state<V: StateValue>(&mut self, table: &str) -> &mut Self {
        self.keeps.insert(table.into(), stored_entry::<V>(VALUES));
        self
    }

    /// Declares a table with an ordered map for each key, which [`map_state`](super::BoltContext::map_state) then opens.
    pub fn map_state<V: StateValue>(&mut self, table: &str) -> &mut Self {
        self.keeps.insert(table.into(), stored_entry::<V>(MAPS));
        self
    }

    /// Declares timers that can exceed memory, which [`stored_timers`](super::BoltContext::stored_timers) then opens.
    pub fn stored_timers(&mut self, name: &str, domain: TimeDomain) -> &mut Self {
        self.keeps.insert(state::timer_table(name, domain).into(), stored_entry::<()>(TIMERS));
        self
    }

    /// Declares the [`REJECTED`] stream, and sets the policy of [`Collector::reject`](super::Collector::reject). The
    /// stream comes after all others, so it does not replace the default stream.
    pub fn rejected(&mut self, on_error: OnError) -> &mut Self {
        self.on_error = Some(on_error);
        self
    }

    /// Returns the declared streams and tables.
    pub fn into_parts(mut self) -> (Vec<StreamDecl>, Tables) {
        if self.on_error.is_some() {
            self.stream(REJECTED, reject::FIELDS);
        }
        (self.streams, self.keeps)
    }
}

/// The methods of [`Declarer`] that only the runtime calls.
pub trait DeclarerExt {
    /// Returns the component settings that the declarations imply.
    fn settings(&self) -> Config;
}

impl DeclarerExt for Declarer {
    fn settings(&self) -> Config {
        let mut config = Config::new();
        if let Some(policy) = self.on_error.filter(|policy| *policy != OnError::default()) {
            reject::ON_ERROR.write(&mut config, policy);
        }
        config
    }
}
