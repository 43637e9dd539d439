//! Adds the spouts that follow a table, and the bolts that turn their rows into changes.

use squall_connectors::registry::{EPHEMERAL_SETTING, OptionError};
use squall_operators::{UpsertTable, add_upsert_router, add_upserts};

use super::{Builder, Target};
use crate::connectors::AnySource;
use crate::model::{Component, Kind};

impl Builder<'_> {
    /// Adds an updating spout, and returns its streams of rejected rows. The first spout of those that share a reader
    /// also adds that reader.
    pub(super) fn updating_source(
        &mut self,
        spout: &Component,
        connector: &dyn AnySource,
    ) -> Result<Vec<(String, String)>, OptionError> {
        let schema = self.pipeline.schema_of(spout);
        if schema.version_time.is_none() && self.replace_query(spout) {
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
        let bolt = add_upserts(&mut self.topology, &router, &table).parallelism(parallelism).tasks(tasks);
        let _ = bolt.state_version(schema.version(), schema.version());
        Ok(rejected)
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
