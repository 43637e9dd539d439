//! Chooses the publication, and creates or extends it.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};

use super::created::{Created, NewPublication, Object};
use super::plan::Plan;
use super::publication::{self, Origins, Published};
use super::wire::{Client, Error, NO_PRIVILEGE, literal};
use super::writes::{CHECKS_GENERATED, Writes};
use crate::outage::Fault;
use crate::postgres::names::{quote, quote_table};

/// The option with which the changes of partitions are those of their table.
const VIA_ROOT: &str = "publish_via_partition_root = true";
/// The option without which a stored generated column in a replica identity blocks writes.
const GENERATED: &str = "publish_generated_columns = stored";
/// The start of the name of a publication that ends with its run.
const TEMPORARY_PREFIX: &str = "squall_run_";
/// The SQLSTATE of a write by a role with `default_transaction_read_only`.
const READ_ONLY: &str = "25006";

/// The publication that a reader uses.
pub(super) struct Publication {
    pub name: String,
    /// `false` if the publication may have other subscribers.
    may_alter: bool,
}

impl Publication {
    /// Returns the publication of a run that can be resumed.
    pub fn permanent(plan: &Plan, database: &str) -> Self {
        let name = plan.publication.clone().unwrap_or_else(|| plan.default_name(database));
        Self { name, may_alter: plan.publication.is_none() }
    }

    /// Returns the publication of a run that cannot be resumed, which must not disturb a deployed topology of the same
    /// name. That is `own_name`, unless the user has named an existing publication or the role cannot create one.
    pub async fn temporary(client: &mut Client, plan: &Plan, database: &str, own_name: &str) -> Result<Self, Error> {
        let permanent = Self::permanent(plan, database).name;
        let tables = plan.spouts.iter().map(|spout| format!("to_regclass({})", literal(&quote_table(&spout.table))));
        let query = format!(
            "SELECT EXISTS (SELECT FROM pg_publication WHERE pubname = {}), \
             has_database_privilege(current_database(), 'CREATE') AND current_setting('transaction_read_only') = 'off' \
             AND NOT EXISTS (SELECT FROM pg_class WHERE oid IN ({}) AND NOT pg_has_role(relowner, 'USAGE'))",
            literal(&permanent),
            Vec::from_iter(tables).join(", ")
        );
        let [exists, may_create] = client.query_one(&query).await?;

        if may_create != "t" || (plan.publication.is_some() && exists == "t") {
            return Ok(Self { name: permanent, may_alter: false });
        }
        Ok(Self { name: own_name.to_owned(), may_alter: true })
    }

    /// Publishes the tables that are not published, and returns all of them. After an error, the caller must close the
    /// connection, which rolls back any change.
    pub async fn ensure(
        &self,
        client: &mut Client,
        plan: &Plan,
        origins: &Origins,
        created: &mut Created,
    ) -> Result<Vec<Published>, Fault> {
        let tables = publication::read(client, plan, origins, &self.name).await?;
        if unpublished(&tables).is_empty() {
            return Ok(tables);
        }

        client.execute("BEGIN ISOLATION LEVEL READ COMMITTED").await?;
        let query = format!(
            "SELECT pubviaroot, to_jsonb(p) ->> 'pubgencols' FROM pg_publication p WHERE pubname = {}",
            literal(&self.name)
        );
        let change = match client.query(&query).await?.pop() {
            None => Some(self.create(client, &tables).await?),
            Some([via_root, generated]) => {
                if via_root != "t" && has_partitions(&tables) {
                    let cause = "the publication has the changes of partitions under their own names";
                    self.set_option(client, VIA_ROOT, cause).await?;
                }
                if generated != "s" && tables.iter().any(|it| it.table.writes == Writes::NeedGenerated) {
                    let cause = "the publication omits generated columns, which makes updates and deletes fail on a \
                                 table that has one in its replica identity";
                    self.set_option(client, GENERATED, cause).await?;
                }
                self.add_tables(client, plan, origins).await?
            }
        };

        // A table may have been altered since the first check. The transaction's locks prevent that from here on.
        let tables = publication::read(client, plan, origins, &self.name).await?;
        if created.publication.is_none() {
            created.publication = change;
        }
        client.execute("COMMIT").await?;
        Ok(tables)
    }

    /// Returns a warning for each table whose writes the publication could block after a routine migration.
    pub async fn risks(&self, client: &mut Client, tables: &[Published]) -> Result<Vec<String>, Error> {
        let mut warnings = Vec::new();
        for Published { table, .. } in tables {
            if table.partitions.is_some() && table.keys.is_empty() {
                warnings.push(format!(
                    "{} has no primary key, so updates and deletes fail on each new partition until it has REPLICA \
                     IDENTITY FULL; add a primary key, or set the identity when you create a partition",
                    table.name
                ));
            }
        }
        if !self.may_alter {
            return Ok(warnings);
        }

        // Sources with another `url` and `slot` can share the default publication, so these tables are not removed.
        let query = format!(
            "SELECT r.prrelid::regclass FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid \
             WHERE pubname = {} AND r.prrelid <> ALL ('{{{}}}')",
            literal(&self.name),
            Vec::from_iter(tables.iter().map(|it| it.table.id.to_string())).join(",")
        );
        for [table] in client.query(&query).await? {
            warnings.push(format!(
                "{table} is published but not read, and its updates fail if it loses its key; unless another source \
                 reads it, run: ALTER PUBLICATION {} DROP TABLE ONLY {table};",
                quote(&self.name)
            ));
        }
        Ok(warnings)
    }

    async fn create(&self, client: &mut Client, tables: &[Published]) -> Result<NewPublication, Fault> {
        let mut options = Vec::from_iter(has_partitions(tables).then_some(VIA_ROOT));

        // A table that does not need this option yet would lose its writes to a later `ADD COLUMN`.
        let [checks_generated] = client.query_one(&format!("SELECT {CHECKS_GENERATED}")).await?;
        if checks_generated == "t" {
            options.push(GENERATED);
        }

        let with = if options.is_empty() { String::new() } else { format!(" WITH ({})", options.join(", ")) };
        let statement = format!("CREATE PUBLICATION {} FOR TABLE {}{with};", quote(&self.name), unpublished(tables));
        execute(client, &statement).await?;
        Ok(NewPublication { name: self.name.clone(), tables: None })
    }

    async fn set_option(&self, client: &mut Client, option: &str, cause: &str) -> Result<(), Fault> {
        let statement = format!("ALTER PUBLICATION {} SET ({option});", quote(&self.name));
        if !self.may_alter {
            return Err(Fault::setup(format!("{cause}; use another one, or run: {statement}")));
        }
        execute(client, &statement).await
    }

    async fn add_tables(
        &self,
        client: &mut Client,
        plan: &Plan,
        origins: &Origins,
    ) -> Result<Option<NewPublication>, Fault> {
        // A new option can change which tables count as published.
        let missing = unpublished(&publication::read(client, plan, origins, &self.name).await?);
        if missing.is_empty() {
            return Ok(None);
        }

        let statement = format!("ALTER PUBLICATION {} ADD TABLE {missing};", quote(&self.name));
        if !self.may_alter {
            return Err(Fault::setup(format!("the publication lacks a table; run: {statement}")));
        }
        execute(client, &statement).await?;
        Ok(Some(NewPublication { name: self.name.clone(), tables: Some(missing) }))
    }
}

/// Returns a random name for a publication that ends with its run.
pub(super) fn temporary_name() -> String {
    format!("{TEMPORARY_PREFIX}{:016x}", RandomState::new().hash_one(()))
}

/// Returns the temporary publications, other than `own_name`, to which no run is connected.
pub(super) async fn abandoned(client: &mut Client, own_name: &str) -> Result<Vec<String>, Error> {
    let query = format!("SELECT pubname FROM pg_publication WHERE pubname ~ '^{TEMPORARY_PREFIX}[0-9a-f]{{16}}$'");
    let mut names = Vec::new();
    for [name] in client.query(&query).await? {
        if name != own_name && Object::Publication(&name).try_lock(client).await? {
            names.push(name);
        }
    }
    Ok(names)
}

fn has_partitions(tables: &[Published]) -> bool {
    tables.iter().any(|it| it.table.partitions.is_some())
}

/// Returns the tables that are not published, as SQL lists them.
fn unpublished(tables: &[Published]) -> String {
    let names = tables.iter().filter(|it| it.membership.is_empty()).map(|it| it.table.with_partitions());
    Vec::from_iter(BTreeSet::from_iter(names)).join(", ")
}

/// Runs a statement that creates or alters the publication.
async fn execute(client: &mut Client, statement: &str) -> Result<(), Fault> {
    client.execute(statement).await.map_err(|error| match error {
        Error { code, message, .. } if code == NO_PRIVILEGE || code == READ_ONLY => {
            Fault::setup(format!("cannot publish the tables: {message}; run as their owner: {statement}"))
        }
        error => error.into(),
    })
}
