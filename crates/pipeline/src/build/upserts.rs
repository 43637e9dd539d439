//! Adds the spouts that follow a table, and the bolts that turn their rows into changes.

use squall_connectors::facts::History;
use squall_connectors::registry::{EPHEMERAL_SETTING, OptionError};
use squall_operators::{UpsertTable, add_upsert_router, add_upserts};
use squall_sql::NominalType;
use squall_types::result::{Declaration, FORMAT, Layout, SOURCE_ROWS};

use super::{Builder, Target};
use crate::connectors::AnySource;
use crate::model::{Component, Kind, Pipeline};

impl Pipeline {
    /// Returns the names of the sources whose rows are stored by a key.
    pub fn keyed_sources(&self) -> Vec<&str> {
        self.components.iter().filter(|it| self.source_key(it).is_some()).map(|it| it.id.as_str()).collect()
    }

    /// Returns the key columns of a source that updates its rows by a key.
    fn source_key(&self, component: &Component) -> Option<&[usize]> {
        let Kind::Source { .. } = component.kind else { return None };
        self.schema_of(component).unique_keys().next().map(Vec::as_slice).filter(|key| !key.is_empty())
    }
}

impl Builder<'_> {
    /// Adds an updating spout, and returns its streams of rejected rows. The first spout of those that share a reader
    /// also adds that reader.
    pub(super) fn updating_source(
        &mut self,
        spout: &Component,
        connector: &dyn AnySource,
    ) -> Result<Vec<(String, String)>, OptionError> {
        let schema = self.pipeline.schema_of(spout);
        if let Target::Test(fixture) = self.target
            && schema.version_time.is_none()
            && fixture.add_source_changes(&mut self.topology, &spout.id, schema)
        {
            return Ok(Vec::new());
        }
        let is_test = matches!(self.target, Target::Test(_));
        let members = self.pipeline.components.iter().filter_map(|it| match &it.kind {
            Kind::Source { connector: other, keys }
                if it.id == spout.id || !is_test && connector.shares_reader(other.as_ref()) =>
            {
                Some((it, other.as_ref(), keys.rate))
            }
            _ => None,
        });
        let members: Vec<_> = members.collect();
        // The position is saved under this name, so it must not depend on the order of the file's sections.
        let name = members.iter().map(|it| &it.0.id).min().unwrap_or(&spout.id);
        let (source, router) = (format!("{name}.source"), format!("{name}.route"));
        let (parallelism, tasks) = self.counts(spout);
        let mut rejected = vec![(spout.id.clone(), squall::REJECTED.to_owned())];
        if members[0].0.id == spout.id {
            // A replayed change could overwrite a later one.
            let mut settings = self.source_settings(spout).replay(false);
            settings.rate = members.iter().filter_map(|it| it.2).reduce(f64::min);
            settings.event_time = self.pipeline.event_time_of(spout);
            settings.loads_first = !is_test && members.iter().any(|it| self.pipeline.loads_first(it.0));
            if let Target::Test(fixture) = self.target {
                fixture.add_upserts(&mut self.topology, (spout.id.as_str(), source.as_str()), settings, schema);
            } else {
                let shared: Vec<_> = members.iter().map(|(it, connector, _)| (it.id.as_str(), *connector)).collect();
                let added = connector.add_shared(&shared, &mut self.topology, &source, settings)?;
                let added =
                    added.config(EPHEMERAL_SETTING, !matches!(self.target, Target::Resumable | Target::Cluster));
                let _ = added.parallelism(parallelism).tasks(spout.common.tasks.unwrap_or(parallelism));
            }
            let tables: Vec<_> = members.iter().map(|it| self.upsert_table(it.0)).collect();
            add_upsert_router(&mut self.topology, &router, &source, &tables);
        }
        rejected.extend((*name == spout.id).then(|| (source, squall::REJECTED.to_owned())));
        let mut table = self.upsert_table(spout);
        table.counts_records = connector.shares_reader(connector);
        let declaration = self.declare_rows(spout, format!("{name}.source"));

        let bolt = add_upserts(&mut self.topology, &router, &table).parallelism(parallelism).tasks(tasks);
        let bolt = bolt.state_version(schema.version(), schema.version());
        if let Some(declaration) = declaration {
            let _ = bolt.config(SOURCE_ROWS.key(), declaration);
        }
        Ok(rejected)
    }

    /// Describes the stored rows of a source to their readers, if it has a key. `reader` is the ID of its spout.
    fn declare_rows(&self, spout: &Component, reader: String) -> Option<serde_json::Value> {
        let schema = self.pipeline.schema_of(spout);
        let key = self.pipeline.source_key(spout)?.to_vec();
        let has_snapshot = spout.source_facts().is_some_and(|facts| facts.history == History::Snapshot);

        let mut declaration = serde_json::json!(Declaration {
            name: spout.id.clone(),
            layout: Layout { format: FORMAT, columns: schema.columns.clone(), identity: key.clone(), key, order: None },
            snapshots: Vec::from_iter(has_snapshot.then_some(reader)),
            follows_input: false,
        });
        NominalType::store(&schema.nominal_types(), &mut declaration["layout"]);
        Some(declaration)
    }

    fn upsert_table(&self, spout: &Component) -> UpsertTable {
        let schema = self.pipeline.schema_of(spout);
        let columns = schema.columns.iter().map(|column| column.name.clone()).collect();
        let mut table = UpsertTable::new(&spout.id, columns, schema.unique_keys().next().cloned().unwrap_or_default());
        table.on_error = spout.common.on_error.into();
        table.is_single_task = spout.is_single_task();
        table.version_time = schema.version_time;
        table
    }
}
