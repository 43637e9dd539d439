//! Checks that a snapshot can read all rows of a table.

use super::partitions::Partitions;
use super::publication::Published;
use super::table::Table;
use super::wire::{Client, Error, NO_PRIVILEGE, number};
use crate::outage::Fault;
use crate::postgres::names::quote_all;

/// Keeps a table from being rewritten. Fails if the role cannot read it, or if it was rewritten since the snapshot, to
/// which it would look empty.
pub(super) async fn lock(client: &mut Client, Published { table, columns, .. }: &Published) -> Result<(), Fault> {
    let name = &table.name;
    let query = format!("SELECT quote_ident(current_user), row_security_active({}::oid)", table.id);
    let [role, has_row_security] = client.query_one(&query).await?;
    if has_row_security == "t" {
        return Err(Fault::setup(format!(
            "row-level security on {name} could hide rows from the snapshot, and does not apply to their changes; \
             run: ALTER ROLE {role} BYPASSRLS;"
        )));
    }

    // A query takes the same locks as `LOCK`, which would need a privilege on the whole table.
    let names = quote_all(columns.iter().map(|column| &column.name));
    match client.execute(&format!("SELECT {names} FROM {} LIMIT 0", table.with_partitions())).await {
        Err(Error { code, message, .. }) if code == NO_PRIVILEGE => {
            let has_column_grants = table.columns.iter().any(|column| column.is_readable);
            let list = if has_column_grants { format!(" ({names})") } else { String::new() };
            return Err(Fault::setup(format!("{message}; run: GRANT SELECT{list} ON {name} TO {role};")));
        }
        // A migration may have renamed the table or a column since the catalog was read.
        result => result.map_err(Error::into_outage)?,
    }

    if was_rewritten(client, table).await? {
        return Err(Fault::outage(format!("{name} was rewritten at the start of the snapshot")));
    }
    Ok(())
}

/// Returns `true` if the table or one of its partitions now has another file than in the transaction's snapshot.
async fn was_rewritten(client: &mut Client, table: &Table) -> Result<bool, Error> {
    let ids = table.partitions.iter().flat_map(Partitions::ids).chain([table.id]);
    let ids = Vec::from_iter(ids.map(|id| id.to_string()));
    let query = format!(
        "SELECT count(*) FROM pg_class WHERE oid = ANY ('{{{}}}') \
         AND relfilenode = coalesce(pg_relation_filenode(oid), 0)",
        ids.join(",")
    );
    let [unchanged] = client.query_one(&query).await?;
    Ok(number::<usize>(&unchanged)? != ids.len())
}
