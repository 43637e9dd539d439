//! Predicts whether publishing a table would make the application's writes fail.
//!
//! PostgreSQL lets any table be published, but then refuses `UPDATE` and `DELETE` on it unless the publication carries
//! its whole replica identity. That holds even while nothing reads the publication.

use super::partitions::full_identity_statement;
use super::wire::{Client, Error};

/// A condition that holds from PostgreSQL 18 on, where a publication must carry the generated columns of an identity.
pub(super) const CHECKS_GENERATED: &str = "current_setting('server_version_num')::int >= 180000";

/// The effect of a publication on a table's updates and deletes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Writes {
    Allowed,
    /// They fail unless the publication has stored generated columns.
    NeedGenerated,
    /// They fail with any publication. The text has the cause and the next step.
    Blocked(String),
}

impl Writes {
    /// Checks a table and its partitions, each of which has its own replica identity.
    pub async fn read(client: &mut Client, tables: impl Iterator<Item = u32>) -> Result<Self, Error> {
        let ids = Vec::from_iter(tables.map(|id| id.to_string())).join(",");
        let query = format!(
            "SELECT format('%I.%I', n.nspname, c.relname), c.relreplident = 'f' OR i.indrelid IS NOT NULL, \
             a.attname, a.attgenerated FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
             LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indisvalid AND i.indimmediate \
             AND CASE c.relreplident WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident END \
             LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attgenerated <> '' AND NOT a.attisdropped \
             AND {CHECKS_GENERATED} \
             AND (c.relreplident = 'f' OR a.attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1])) \
             WHERE c.oid = ANY ('{{{ids}}}') AND c.relkind = 'r' ORDER BY c.oid, a.attnum"
        );

        let mut writes = Self::Allowed;
        for [table, has_identity, column, generated] in client.query(&query).await? {
            if has_identity != "t" {
                let statement = full_identity_statement(&table);
                return Ok(Self::Blocked(format!(
                    "{table} has no replica identity, so a publication makes its updates and deletes fail; run: \
                     {statement}"
                )));
            }

            // No index can have a virtual column, so the identity is the full row.
            if generated == "v" {
                return Ok(Self::Blocked(format!(
                    "{table} has REPLICA IDENTITY FULL and the virtual generated column `{column}`, so a publication \
                     makes its updates and deletes fail; replace the column with a STORED one or, if the table has a \
                     primary key, run: ALTER TABLE {table} REPLICA IDENTITY DEFAULT;"
                )));
            }

            if generated == "s" {
                writes = Self::NeedGenerated;
            }
        }
        Ok(writes)
    }
}
