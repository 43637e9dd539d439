//! Reads the definition of a table, and checks that a spout can follow it.

use squall::DataType;

use super::partitions::{Partitions, full_identity_statement};
use super::plan::Spout;
use super::wire::{Client, Error, literal, number};
use super::writes::Writes;
use crate::outage::Fault;
use crate::postgres::names::{quote_all, quote_table};

/// The type `varchar`, whose length limit can change without changing a value.
const VARCHAR: u32 = 1043;

/// The type of a column. A change of it may change the stored values without any event in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ColumnType {
    pub id: u32,
    pub modifier: i32,
}

impl ColumnType {
    pub fn new(id: u32, modifier: i32) -> Self {
        Self { id, modifier: if id == VARCHAR { -1 } else { modifier } }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Column {
    pub name: String,
    /// A column that is dropped and added again has another number.
    pub number: i16,
    /// The transaction that last altered the column.
    pub version: u32,
    pub column_type: ColumnType,
    /// The type as SQL writes it.
    pub type_name: String,
    /// The type of field that suits the column best.
    pub field_type: DataType,
    pub is_generated: bool,
    pub is_required: bool,
    /// Whether the role may select the column.
    pub is_readable: bool,
}

impl Column {
    /// Returns `true` if a field of this type can read the column.
    fn fits(&self, field: DataType) -> bool {
        let kind = |it: DataType| match it {
            DataType::Int | DataType::Float | DataType::Decimal { .. } => DataType::Numeric,
            DataType::Date => DataType::Timestamp,
            other => other,
        };
        match (field.item(), self.field_type.item()) {
            (Some(field), Some(own)) => field == DataType::Text || kind(field) == kind(own),
            _ => field == DataType::Text || kind(field) == kind(self.field_type),
        }
    }

    /// Returns `true` if a field of this type is certain to keep different values of the column apart.
    pub fn stays_distinct(&self, field: DataType) -> bool {
        let is_exact = matches!(field, DataType::Int | DataType::Bytes | DataType::Timestamp | DataType::Date);
        field == DataType::Text || is_exact && field == self.field_type
    }
}

/// Returns a type as `fields` spells it.
pub(super) fn field_type_name(data_type: DataType) -> String {
    data_type.item().map_or_else(|| data_type.to_string(), |item| format!("{item}[]"))
}

/// Returns the field type for a column with this output function, which a domain shares with its base type.
fn field_type(output: &str, modifier: i32) -> DataType {
    match output {
        "boolout" => DataType::Bool,
        "int2out" | "int4out" | "int8out" | "oidout" => DataType::Int,
        "float4out" | "float8out" => DataType::Float,
        "numeric_out" => {
            let digits = u8::try_from((modifier - 4) >> 16).ok().zip(u8::try_from((modifier - 4) & 0xffff).ok());
            digits.and_then(|(precision, scale)| DataType::decimal(precision, scale)).unwrap_or(DataType::Numeric)
        }
        "byteaout" => DataType::Bytes,
        "timestamp_out" | "timestamptz_out" => DataType::Timestamp,
        "date_out" => DataType::Date,
        "json_out" | "jsonb_out" => DataType::Json,
        _ => DataType::Text,
    }
}

/// A set of columns that a spout can use as its key.
#[derive(Clone, Debug)]
pub(super) struct Key {
    /// The object ID of the constraint, or of the index if it has none.
    pub id: u32,
    pub columns: Vec<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Table {
    pub id: u32,
    /// The table's file, which changes when the table is truncated or rewritten.
    pub file: u32,
    /// The quoted name, with the schema.
    pub name: String,
    pub estimated_rows: u64,
    /// Whether the table no longer has the name that its spout declares.
    pub is_renamed: bool,
    pub columns: Vec<Column>,
    /// Whether changes carry the whole old row.
    pub has_full_identity: bool,
    /// The best key is the first.
    pub keys: Vec<Key>,
    /// Whether the primary key is deferrable, and therefore not in `keys`.
    pub has_deferrable_key: bool,
    /// Set if the table is partitioned.
    pub partitions: Option<Partitions>,
    pub writes: Writes,
}

impl Table {
    /// Reads the definition of `TABLE` or `SCHEMA.TABLE`. If no table has that name, reads the one with `known_id`,
    /// which has been renamed.
    pub async fn read(client: &mut Client, table: &str, known_id: Option<u32>) -> Result<Self, Fault> {
        let quoted = quote_table(table);
        let query = format!(
            "SELECT c.oid, c.relfilenode, format('%I.%I', n.nspname, c.relname), c.relkind, c.relreplident, \
             greatest(c.reltuples, 0)::bigint, \
             EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND NOT indimmediate), \
             c.oid IS DISTINCT FROM to_regclass({0}) AS renamed \
             FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
             WHERE c.oid IN (to_regclass({0})::oid, '{1}') ORDER BY c.relkind NOT IN ('r', 'p'), renamed LIMIT 1",
            literal(&quoted),
            known_id.unwrap_or(0)
        );
        let Some([id, file, name, kind, identity, rows, deferrable, renamed]) = client.query(&query).await?.pop()
        else {
            return Err(Fault::setup(format!("the table {quoted} does not exist; names are case-sensitive")));
        };
        let (id, file) = (number(&id)?, number(&file)?);
        let partitions = match kind.as_str() {
            "r" => None,
            "p" => Some(Partitions::read(client, id).await?),
            _ => return Err(Fault::setup(format!("{name} is not a table; read the tables that it is made from"))),
        };
        // The log has the old values that each partition's own identity selects.
        let identity = partitions.as_ref().and_then(Partitions::identity).map_or(identity, str::to_owned);
        let estimated_rows = partitions.as_ref().map_or(number(&rows)?, Partitions::estimated_rows);
        let columns = read_columns(client, id).await?;
        let keys = read_keys(client, id, &identity, &columns).await?;
        let writes = Writes::read(client, partitions.iter().flat_map(Partitions::ids).chain([id])).await?;

        let has_full_identity = identity == "f";
        let has_deferrable_key = deferrable == "t";
        let is_renamed = renamed == "t";
        Ok(Self {
            id,
            file,
            name,
            estimated_rows,
            is_renamed,
            columns,
            has_full_identity,
            keys,
            has_deferrable_key,
            partitions,
            writes,
        })
    }

    /// Returns the table as `FROM` names it: with its partitions, but without tables that inherit from it.
    pub fn with_partitions(&self) -> String {
        if self.partitions.is_some() { self.name.clone() } else { format!("ONLY {}", self.name) }
    }

    /// Returns the statement that copies these columns of all rows.
    pub fn copy_statement(&self, columns: &[Column]) -> String {
        let names = quote_all(columns.iter().map(|column| &column.name));
        let is_repeated = |(at, column): (usize, &Column)| columns[..at].iter().any(|it| it.number == column.number);
        // The server copies a table faster than a query, but only without partitions, and with each column once.
        if self.partitions.is_some() || columns.iter().enumerate().any(is_repeated) {
            format!("COPY (SELECT {names} FROM {}) TO STDOUT", self.with_partitions())
        } else {
            format!("COPY {} ({names}) TO STDOUT", self.name)
        }
    }

    /// Returns the statements after which changes carry the whole old row.
    pub fn full_identity_statements(&self) -> String {
        let statements = self.partitions.as_ref().map_or_default(Partitions::full_identity_statements);
        if statements.is_empty() { full_identity_statement(&self.name) } else { statements.join(" ") }
    }

    /// Returns the reason why `keys` is empty.
    pub fn missing_key(&self) -> String {
        let table = &self.name;
        if self.has_deferrable_key {
            format!("the primary key of {table} is deferrable, so it does not identify a row during a transaction")
        } else if self.has_full_identity {
            format!("{table} has no primary key")
        } else {
            format!("{table} has no replica identity")
        }
    }

    /// Returns the spout with the current names of its renamed columns. `numbers` has the column that each field has
    /// read so far. A column that has the declared name takes precedence.
    pub fn follow_renames(&self, spout: &Spout, numbers: impl Iterator<Item = i16>) -> Spout {
        let mut spout = spout.clone();
        for ((name, _), number) in spout.fields.iter_mut().zip(numbers) {
            if self.columns.iter().all(|it| it.name != *name)
                && let Some(column) = self.columns.iter().find(|it| it.number == number)
            {
                name.clone_from(&column.name);
            }
        }
        spout
    }

    /// Returns the key that the spout declares.
    pub fn key_of(&self, spout: &Spout) -> Option<&Key> {
        self.keys.iter().find(|key| spout.has_key(key.columns.iter().map(String::as_str)))
    }

    /// Returns the column of each of the spout's fields. Fails if the spout cannot follow the table, or if publishing
    /// the table would block its writes.
    pub fn columns_of(&self, spout: &Spout) -> Result<Vec<Column>, String> {
        let table = &self.name;
        let column = |(name, field): &(String, DataType)| match self.columns.iter().find(|it| it.name == *name) {
            None => Err(format!("{table} has no column `{name}`; if it was dropped or renamed, correct `fields`")),
            Some(column) if column.is_generated => {
                Err(format!("the column `{name}` of {table} is generated, so changes can omit it; compute it in SQL"))
            }
            Some(column) if !column.fits(*field) => Err(format!(
                "the column `{name}` of {table} has the type {}, which is not {}; declare it as {}",
                column.type_name,
                field_type_name(*field),
                field_type_name(column.field_type)
            )),
            Some(column) => Ok(column.clone()),
        };
        let columns = spout.fields.iter().map(column).collect::<Result<_, _>>()?;
        match self.keys.first().map(|key| &key.columns) {
            _ if self.key_of(spout).is_some() || spout.key.is_empty() && self.has_full_identity => match &self.writes {
                Writes::Blocked(cause) => Err(cause.clone()),
                Writes::Allowed | Writes::NeedGenerated => Ok(columns),
            },
            Some(key) if self.columns.iter().any(|it| it.is_generated && key.contains(&it.name)) => Err(format!(
                "the key of {table} has a generated column; omit `key` and run: {}",
                self.full_identity_statements()
            )),
            Some(key) => Err(format!("`key` does not identify the changed rows of {table}; write key = {key:?}")),
            None if self.has_full_identity => Err(format!("{}; remove `key`", self.missing_key())),
            None => Err(format!(
                "{}; give the table REPLICA IDENTITY DEFAULT and a primary key that is not deferrable, or omit `key` \
                 and run: {}",
                self.missing_key(),
                self.full_identity_statements()
            )),
        }
    }
}

async fn read_columns(client: &mut Client, table: u32) -> Result<Vec<Column>, Error> {
    let query = format!(
        "SELECT a.attname, a.attnum, a.atttypid, a.atttypmod, format_type(a.atttypid, a.atttypmod), t.typoutput, \
         e.typoutput, a.attgenerated <> '', a.attnotnull, a.xmin, \
         has_column_privilege(a.attrelid, a.attnum, 'SELECT') \
         FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid \
         LEFT JOIN pg_type e ON e.oid = t.typelem AND t.typoutput = 'array_out'::regproc AND e.typdelim = ',' \
         WHERE a.attrelid = {table} AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum"
    );
    let column = |row: [String; 11]| {
        let [name, position, id, modifier, type_name, output, item, generated, required, version, readable] = row;
        let modifier = number(&modifier)?;
        let list = (!item.is_empty()).then(|| DataType::list_of(field_type(&item, modifier))).flatten();
        Ok(Column {
            name,
            number: number(&position)?,
            version: number(&version)?,
            column_type: ColumnType::new(number(&id)?, modifier),
            type_name,
            field_type: list.unwrap_or_else(|| field_type(&output, modifier)),
            is_generated: generated == "t",
            is_required: required == "t",
            is_readable: readable == "t",
        })
    };
    client.query(&query).await?.into_iter().map(column).collect()
}

/// Returns the unique indexes whose columns every change carries. A deferrable one allows duplicates for a while.
async fn read_keys(client: &mut Client, table: u32, identity: &str, all: &[Column]) -> Result<Vec<Key>, Error> {
    let query = format!(
        "SELECT coalesce(c.oid, indexrelid), indkey, indnkeyatts FROM pg_index LEFT JOIN pg_constraint c \
         ON conrelid = indrelid AND conindid = indexrelid AND contype IN ('p', 'u') \
         WHERE indrelid = {table} AND indisunique AND indimmediate \
         AND indisvalid AND indpred IS NULL AND CASE {} WHEN 'd' THEN indisprimary WHEN 'i' THEN indisreplident \
         WHEN 'f' THEN true END ORDER BY indisprimary DESC, 1",
        literal(identity)
    );
    let name = |position: &str| {
        all.iter().find(|it| it.is_required && position.parse() == Ok(it.number)).map(|it| it.name.clone())
    };
    let key = |[id, positions, count]: [String; 3]| {
        let columns = positions.split(' ').take(count.parse().ok()?).map(name).collect::<Option<_>>()?;
        Some(Key { id: id.parse().ok()?, columns })
    };
    Ok(client.query(&query).await?.into_iter().filter_map(key).collect())
}
