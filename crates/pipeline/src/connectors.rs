//! The registered connectors, with their option types erased.

#[cfg(test)]
mod journal;

use std::any::Any;
use std::path::Path;
use std::sync::Arc;

use serde_json::Value as Json;
use squall::{BoltDeclarer, Column, SourceSettings, SpoutDeclarer, TopologyBuilder, Value};
use squall_connectors::facts::{SinkFacts, SourceFacts};
use squall_connectors::registry::{
    self, Commits, DeclaredSink, OptionError, SinkConnector, SourceConnector, TableConnector, Visitor,
};
use squall_formats::Pushdown;

use crate::document::Node;
use crate::options::{Reader, schema_of};

/// The object-safe form of [`SourceConnector`].
pub(crate) trait AnySource: Any + Send + Sync {
    fn schema(&self) -> Json;
    fn facts(&self) -> SourceFacts;
    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>>;
    fn is_bounded(&self) -> bool;
    fn is_replayable(&self) -> bool;
    fn is_acked(&self) -> bool;
    fn change_key(&self) -> Option<&[String]>;
    fn shares_reader(&self, other: &dyn AnySource) -> bool;
    fn precomputes(&self) -> bool;
    fn add_shared<'a>(
        &self,
        sources: &[(&str, &dyn AnySource)],
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
    ) -> Result<SpoutDeclarer<'a>, OptionError>;
    fn is_single_task(&self) -> bool;
    fn local_path(&self) -> Option<&Path>;
    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError>;
}

/// The object-safe form of [`SinkConnector`].
pub(crate) trait AnySink: Any + Send + Sync {
    fn schema(&self) -> Json;
    fn facts(&self) -> SinkFacts;
    fn check(&self, input: &[Column]) -> Vec<OptionError>;
    fn key(&self) -> &[String];
    fn is_idempotent(&self) -> bool;
    fn can_delete(&self) -> bool;
    fn commits(&self) -> Commits;
    fn is_fenced(&self) -> bool;
    fn is_single_task(&self) -> bool;
    fn local_path(&self) -> Option<&Path>;
    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        sink: &DeclaredSink,
        all: &[(&dyn AnySink, DeclaredSink)],
    ) -> Result<BoltDeclarer<'a>, OptionError>;
    fn needs_checkpoints(&self, _: &DeclaredSink, _: &[(&dyn AnySink, DeclaredSink)]) -> bool {
        false
    }
}

/// The object-safe form of [`TableConnector`].
pub(crate) trait AnyTable: Send + Sync {
    fn schema(&self) -> Json;
    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>>;
    fn local_path(&self) -> Option<&Path>;
    fn load(&self) -> Result<Vec<Vec<Value>>, String>;
}

struct Erased<T>(T);

/// Returns the options of a source, if they have the type `T`.
fn options_of<T: SourceConnector>(source: &dyn AnySource) -> Option<&T> {
    (source as &dyn Any).downcast_ref::<Erased<T>>().map(|erased| &erased.0)
}

impl<T: SourceConnector> AnySource for Erased<T> {
    fn schema(&self) -> Json {
        schema_of::<T>()
    }

    fn facts(&self) -> SourceFacts {
        self.0.facts()
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        self.0.check()
    }

    fn is_bounded(&self) -> bool {
        self.0.is_bounded()
    }

    fn is_replayable(&self) -> bool {
        self.0.is_replayable()
    }

    fn is_acked(&self) -> bool {
        self.0.is_acked()
    }

    fn change_key(&self) -> Option<&[String]> {
        self.0.change_key()
    }

    fn shares_reader(&self, other: &dyn AnySource) -> bool {
        options_of(other).is_some_and(|other| self.0.shares_reader(other))
    }

    fn precomputes(&self) -> bool {
        self.0.precomputes()
    }

    fn add_shared<'a>(
        &self,
        sources: &[(&str, &dyn AnySource)],
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        let sources: Vec<_> = sources.iter().filter_map(|(name, source)| Some((*name, options_of(*source)?))).collect();
        self.0.add_shared(&sources, topology, id, settings)
    }

    fn is_single_task(&self) -> bool {
        self.0.is_single_task()
    }

    fn local_path(&self) -> Option<&Path> {
        self.0.local_path()
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        id: &str,
        settings: SourceSettings,
        pushdown: &Pushdown,
    ) -> Result<SpoutDeclarer<'a>, OptionError> {
        self.0.add(topology, id, settings, pushdown)
    }
}

/// Returns the sinks, except `sink`, whose options have the type `T`.
fn other_sinks<'a, T: SinkConnector>(
    sink: &DeclaredSink,
    all: &'a [(&dyn AnySink, DeclaredSink)],
) -> Vec<(&'a T, &'a DeclaredSink)> {
    let others = all.iter().filter(|(_, other)| other.id != sink.id);
    others
        .filter_map(|(options, other)| Some((&(*options as &dyn Any).downcast_ref::<Erased<T>>()?.0, other)))
        .collect()
}

impl<T: SinkConnector> AnySink for Erased<T> {
    fn schema(&self) -> Json {
        schema_of::<T>()
    }

    fn facts(&self) -> SinkFacts {
        self.0.facts()
    }

    fn check(&self, input: &[Column]) -> Vec<OptionError> {
        self.0.check(input)
    }

    fn key(&self) -> &[String] {
        self.0.key()
    }

    fn is_idempotent(&self) -> bool {
        self.0.is_idempotent()
    }

    fn can_delete(&self) -> bool {
        self.0.can_delete()
    }

    fn commits(&self) -> Commits {
        self.0.commits()
    }

    fn is_fenced(&self) -> bool {
        self.0.is_fenced()
    }

    fn is_single_task(&self) -> bool {
        self.0.is_single_task()
    }

    fn local_path(&self) -> Option<&Path> {
        self.0.local_path()
    }

    fn add<'a>(
        &self,
        topology: &'a mut TopologyBuilder,
        sink: &DeclaredSink,
        all: &[(&dyn AnySink, DeclaredSink)],
    ) -> Result<BoltDeclarer<'a>, OptionError> {
        self.0.add_among(topology, sink, &other_sinks(sink, all))
    }

    fn needs_checkpoints(&self, sink: &DeclaredSink, all: &[(&dyn AnySink, DeclaredSink)]) -> bool {
        self.0.needs_checkpoints(sink, &other_sinks(sink, all))
    }
}

impl<T: TableConnector> AnyTable for Erased<T> {
    fn schema(&self) -> Json {
        schema_of::<T>()
    }

    fn check(&self) -> Result<Vec<Column>, Vec<OptionError>> {
        self.0.check()
    }

    fn local_path(&self) -> Option<&Path> {
        self.0.local_path()
    }

    fn load(&self) -> Result<Vec<Vec<Value>>, String> {
        self.0.load()
    }
}

/// Returns the object-safe form of a source's options.
pub(crate) fn erase_source(options: impl SourceConnector) -> Arc<dyn AnySource> {
    Arc::new(Erased(options))
}

/// One value of `type`, with the means to read its options.
pub(crate) struct ConnectorType<T: ?Sized> {
    pub name: &'static str,
    pub schema: fn() -> Json,
    /// Reads a section, except for the given keys.
    pub read: fn(&mut Reader, &Node, &[String]) -> Option<Arc<T>>,
}

/// All connectors of this build.
#[derive(Default)]
pub(crate) struct Registry {
    pub sources: Vec<ConnectorType<dyn AnySource>>,
    pub sinks: Vec<ConnectorType<dyn AnySink>>,
    pub tables: Vec<ConnectorType<dyn AnyTable>>,
}

impl Registry {
    pub fn new() -> Self {
        let mut registry = Self::default();
        registry::visit(&mut registry);
        registry.source::<squall_subprocess::PythonSourceOptions>();
        registry.source::<squall_subprocess::ShellSourceOptions>();
        #[cfg(test)]
        journal::register(&mut registry);
        registry
    }
}

impl Visitor for Registry {
    fn source<T: SourceConnector>(&mut self) {
        self.sources.push(ConnectorType {
            name: T::TYPE,
            schema: schema_of::<T>,
            read: |reader, node, others| Some(Arc::new(Erased(reader.read::<T>(node, others)?))),
        });
    }

    fn sink<T: SinkConnector>(&mut self) {
        self.sinks.push(ConnectorType {
            name: T::TYPE,
            schema: schema_of::<T>,
            read: |reader, node, others| Some(Arc::new(Erased(reader.read::<T>(node, others)?))),
        });
    }

    fn table<T: TableConnector>(&mut self) {
        self.tables.push(ConnectorType {
            name: T::TYPE,
            schema: schema_of::<T>,
            read: |reader, node, others| Some(Arc::new(Erased(reader.read::<T>(node, others)?))),
        });
    }
}
