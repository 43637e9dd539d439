//! Decides how often each lookup table is loaded.

use std::time::Duration;

use squall_sql::physical::PhysicalNode;

use super::Plan;
use crate::keys::Dialect;
use crate::model::{Pipeline, Table};

/// The interval of a database table without `refresh`.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);

impl Pipeline {
    /// Returns `true` for a database table without `refresh`. Flink reads such a table once, and so does its dialect.
    pub(crate) fn refreshes_by_default(&self, table: &Table) -> bool {
        table.keys.refresh.is_none()
            && table.connector.local_path().is_none()
            && self.top.dialect != Some(Dialect::Flink)
    }
}

impl Plan {
    /// Returns the interval at which a table is loaded again.
    pub fn refresh(&self, pipeline: &Pipeline, table: &Table) -> Option<Duration> {
        if pipeline.refreshes_by_default(table) && !self.joins_with_changes(table) {
            return Some(DEFAULT_INTERVAL);
        }
        table.keys.refresh_interval()
    }

    /// Returns `true` if removals meet a table. It must not change, or they could match other rows than their rows did.
    pub fn joins_with_changes(&self, table: &Table) -> bool {
        let nodes = self.queries.values().flat_map(|query| &query.physical.nodes);
        nodes.flat_map(PhysicalNode::tables_joined_with_changes).any(|name| name == table.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Run;

    const DATABASE: &str = "type = 'postgres'\nurl = 'postgres://db/x'\ntable = 'sites'";
    const ROWS: &str = "SELECT k FROM s JOIN sites USING (k)";

    fn seconds(table: &str, sql: &str) -> Option<u64> {
        let file = format!(
            "name = 't'
             spout.s = {{ type = 'stdin', fields = {{ k = 'text' }} }}
             bolt.q.sql = '{sql}'
             sink.out = {{ type = 'stdout', input = 'q', format = 'debezium-json' }}
             [table.sites]
             fields = {{ k = 'text' }}
             {table}"
        );
        let pipeline = Pipeline::parse("t.toml", file.as_bytes(), &[]).unwrap_or_else(|error| panic!("{error}"));

        Plan::of(&pipeline, Run::Durable).refresh(&pipeline, &pipeline.tables[0]).map(|it| it.as_secs())
    }

    #[test]
    fn only_a_database_table_that_meets_no_removals_is_refreshed_by_default() {
        assert_eq!(seconds(DATABASE, ROWS), Some(60));
        assert_eq!(seconds(DATABASE, "SELECT k, count(*) FROM s JOIN sites USING (k) GROUP BY k"), Some(60));
        assert_eq!(seconds(&format!("{DATABASE}\nrefresh = '5s'"), ROWS), Some(5));
        assert_eq!(seconds(&format!("{DATABASE}\nrefresh = 'never'"), ROWS), None);
        assert_eq!(seconds("type = 'file'\npath = 'sites.csv'", ROWS), None);

        let totals = "SELECT k, n FROM (SELECT k, count(*) AS n FROM s GROUP BY k) t JOIN sites USING (k)";
        assert_eq!(seconds(DATABASE, totals), None);
    }
}
