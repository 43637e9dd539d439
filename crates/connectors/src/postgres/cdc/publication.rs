//! Creates the publication, and checks that it has all changes of the spouts' tables.

use super::plan::Plan;
use super::table::{Column, Table};
use super::wire::{Client, Error, NO_PRIVILEGE, literal};
use crate::outage::Fault;
use crate::postgres::names::quote;

/// The table of a spout, in the publication.
#[derive(Clone, Debug)]
pub(super) struct Published {
    pub table: Table,
    /// The column of each field.
    pub columns: Vec<Column>,
    /// Changes if the table leaves the publication or the publication is altered, which can hide changes for a while.
    /// It is empty if the table is not published.
    pub membership: String,
}

/// Reads and checks the table of each spout.
pub(super) async fn read(client: &mut Client, plan: &Plan, publication: &str) -> Result<Vec<Published>, Fault> {
    let mut tables = Vec::new();
    for spout in &plan.spouts {
        let table = Table::read(client, &spout.table).await?;
        let columns = table.columns_of(spout).map_err(Fault::setup)?;
        let query = format!(
            "SELECT concat_ws('/', p.oid, p.xmin, r.oid), p.pubinsert AND p.pubupdate AND p.pubdelete \
             AND p.pubtruncate, to_jsonb(t) ->> 'rowfilter' FROM pg_publication p JOIN pg_publication_tables t \
             USING (pubname) LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = {} \
             WHERE pubname = {} AND format('%I.%I', t.schemaname, t.tablename) = {}",
            table.id,
            literal(publication),
            literal(&table.name)
        );
        let [membership, is_complete, filter] = client.query(&query).await?.pop().unwrap_or_default();
        let name = quote(publication);
        if is_complete == "f" {
            return Err(Fault::setup(format!(
                "the publication omits some changes; run: ALTER PUBLICATION {name} SET (publish = 'insert, update, \
                 delete, truncate');"
            )));
        }
        if !filter.is_empty() {
            let table = &table.name;
            return Err(Fault::setup(format!("the publication {name} filters the rows of {table}; filter in SQL")));
        }
        tables.push(Published { table, columns, membership });
    }
    Ok(tables)
}

/// Like [`read`], but first publishes the tables that are not published.
pub(super) async fn ensure(client: &mut Client, plan: &Plan, publication: &str) -> Result<Vec<Published>, Fault> {
    let tables = read(client, plan, publication).await?;
    let missing = tables.iter().filter(|it| it.membership.is_empty()).map(|it| format!("ONLY {}", it.table.name));
    let missing = Vec::from_iter(std::collections::BTreeSet::from_iter(missing)).join(", ");
    if missing.is_empty() {
        return Ok(tables);
    }
    let query = format!("SELECT FROM pg_publication WHERE pubname = {}", literal(publication));
    let exists = !client.query::<0>(&query).await?.is_empty();
    let statement = match exists {
        true => format!("ALTER PUBLICATION {} ADD TABLE {missing};", quote(publication)),
        false => format!("CREATE PUBLICATION {} FOR TABLE {missing};", quote(publication)),
    };
    // A publication that the user has chosen may have other subscribers.
    if exists && plan.publication.is_some() {
        return Err(Fault::setup(format!("the publication lacks a table; run: {statement}")));
    }
    match client.execute(&statement).await {
        Ok(()) => read(client, plan, publication).await,
        Err(Error { code, message }) if code == NO_PRIVILEGE => {
            Err(Fault::setup(format!("cannot publish the tables: {message}; run as their owner: {statement}")))
        }
        Err(error) => Err(error.into()),
    }
}
