//! Creates the publication, and checks that it has all changes of the spouts' tables.

use super::plan::Plan;
use super::table::{Column, Table};
use super::wire::{Client, Error, NO_PRIVILEGE, literal};
use crate::outage::Fault;
use crate::postgres::names::quote;

/// The option with which the changes of partitions are those of their table.
const VIA_ROOT: &str = "publish_via_partition_root = true";

/// The table of a spout, in the publication.
#[derive(Clone, Debug)]
pub(super) struct Published {
    pub table: Table,
    /// The column of each field.
    pub columns: Vec<Column>,
    /// The ID of the spout's key, or 0 if it has none. If it changes, rows may have had equal keys for a while.
    pub key: u32,
    /// Changes if the table leaves the publication or the publication is altered, which can hide changes for a while.
    /// It is empty if the table is not published.
    pub membership: String,
    /// The values of the enums in `columns`, oldest first. Renaming one changes rows without any event in the log.
    pub labels: Vec<String>,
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
        if membership.is_empty() {
            check_ancestors(client, &table, publication).await?;
        }
        let labels = read_labels(client, &columns).await?;
        let key = table.key_of(spout).map_or(0, |key| key.id);
        tables.push(Published { table, columns, key, membership, labels });
    }
    Ok(tables)
}

/// Returns the values of the columns that are enums, or arrays or domains of enums.
async fn read_labels(client: &mut Client, columns: &[Column]) -> Result<Vec<String>, Error> {
    let types = Vec::from_iter(columns.iter().map(|column| column.column_type.id.to_string())).join(",");
    let query = format!(
        "SELECT e.enumlabel FROM pg_type t JOIN pg_enum e ON e.enumtypid IN (t.oid, t.typelem, t.typbasetype) \
         WHERE t.oid = ANY ('{{{types}}}') ORDER BY e.oid"
    );
    Ok(client.query(&query).await?.into_iter().map(|[label]| label).collect())
}

/// Fails if the table is a partition whose changes are published under the name of an ancestor.
async fn check_ancestors(client: &mut Client, table: &Table, publication: &str) -> Result<(), Fault> {
    let query = format!(
        "SELECT format('%I.%I', t.schemaname, t.tablename) FROM pg_partition_ancestors({}) a \
         JOIN pg_class c ON c.oid = a.relid JOIN pg_namespace n ON n.oid = c.relnamespace \
         JOIN pg_publication_tables t ON t.schemaname = n.nspname AND t.tablename = c.relname WHERE t.pubname = {}",
        table.id,
        literal(publication)
    );
    let Some([ancestor]) = client.query(&query).await?.pop() else { return Ok(()) };
    Err(Fault::setup(format!(
        "the publication {} has the changes of {} as those of {ancestor}; read that table and filter in SQL, or use a \
         publication without it",
        quote(publication),
        table.name
    )))
}

/// Like [`read`], but first publishes the tables that are not published.
pub(super) async fn ensure(client: &mut Client, plan: &Plan, publication: &str) -> Result<Vec<Published>, Fault> {
    let mut tables = read(client, plan, publication).await?;
    if tables.iter().all(|it| !it.membership.is_empty()) {
        return Ok(tables);
    }
    let query = format!("SELECT pubviaroot FROM pg_publication WHERE pubname = {}", literal(publication));
    let via_root = client.query(&query).await?.pop().map(|[via_root]| via_root == "t");
    let (name, has_partitions) = (quote(publication), tables.iter().any(|it| it.table.partitions.is_some()));
    // A publication that the user has chosen may have other subscribers.
    let may_alter = plan.publication.is_none();
    if has_partitions && via_root == Some(false) {
        let statement = format!("ALTER PUBLICATION {name} SET ({VIA_ROOT});");
        if !may_alter {
            let cause = "the publication has the changes of partitions under their own names";
            return Err(Fault::setup(format!("{cause}; use another one, or run: {statement}")));
        }
        publish(client, &statement).await?;
        tables = read(client, plan, publication).await?;
    }
    let missing = tables.iter().filter(|it| it.membership.is_empty()).map(|it| it.table.with_partitions());
    let missing = Vec::from_iter(std::collections::BTreeSet::from_iter(missing)).join(", ");
    let statement = match via_root {
        _ if missing.is_empty() => return Ok(tables),
        Some(_) => format!("ALTER PUBLICATION {name} ADD TABLE {missing};"),
        None if has_partitions => format!("CREATE PUBLICATION {name} FOR TABLE {missing} WITH ({VIA_ROOT});"),
        None => format!("CREATE PUBLICATION {name} FOR TABLE {missing};"),
    };
    if via_root.is_some() && !may_alter {
        return Err(Fault::setup(format!("the publication lacks a table; run: {statement}")));
    }
    publish(client, &statement).await?;
    read(client, plan, publication).await
}

/// Runs a statement that creates or alters the publication.
async fn publish(client: &mut Client, statement: &str) -> Result<(), Fault> {
    client.execute(statement).await.map_err(|error| match error {
        Error { code, message } if code == NO_PRIVILEGE => {
            Fault::setup(format!("cannot publish the tables: {message}; run as their owner: {statement}"))
        }
        error => error.into(),
    })
}
