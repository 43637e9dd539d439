//! Reads the definition of a table.

use mysql_async::Error;

use super::connection::{Connection, Flavor};
use super::fault::is_missing_table;
use super::names::{TableName, is_same, quote};
use super::types::Kind;

const ENGINE: &str = "SELECT ENGINE FROM information_schema.TABLES WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ?";

const COLUMNS: &str = "
SELECT COLUMN_NAME, DATA_TYPE, COLUMN_TYPE, COLLATION_NAME, CHARACTER_MAXIMUM_LENGTH, NUMERIC_SCALE, DATETIME_PRECISION,
    IS_NULLABLE = 'YES', COLUMN_DEFAULT IS NOT NULL, EXTRA
FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? ORDER BY ORDINAL_POSITION";
type ColumnRow =
    (String, String, String, Option<String>, Option<usize>, Option<u8>, Option<u8>, bool, bool, Option<String>);

const UNIQUE_INDEXES: &str = "
SELECT INDEX_NAME, COLUMN_NAME, SUB_PART FROM information_schema.STATISTICS
WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND NON_UNIQUE = 0 ORDER BY INDEX_NAME, SEQ_IN_INDEX";

const FOREIGN_KEYS: &str = "
SELECT CONSTRAINT_NAME, REFERENCED_TABLE_SCHEMA, REFERENCED_TABLE_NAME FROM information_schema.KEY_COLUMN_USAGE
WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND REFERENCED_TABLE_NAME IS NOT NULL AND ORDINAL_POSITION = 1";

/// The properties of a table that decide whether and how a sink writes to it.
pub(super) struct Table {
    pub name: TableName,
    pub flavor: Flavor,
    /// `None` for a view.
    pub engine: Option<String>,
    /// Empty if the table does not exist.
    pub columns: Vec<TableColumn>,
    pub unique_indexes: Vec<Index>,
    /// The name of each foreign key, and the table that it refers to.
    pub foreign_keys: Vec<(String, TableName)>,
}

/// A column of a table.
#[derive(Clone)]
pub(super) struct TableColumn {
    pub name: String,
    pub kind: Kind,
    /// The name of the type, such as `varchar`.
    pub data_type: String,
    /// The type with its parameters, such as `varchar(20)`.
    pub declared: String,
    pub collation: Option<String>,
    /// The most characters of a text, or bytes of a binary string.
    pub length: usize,
    pub is_nullable: bool,
    /// Whether an insert that omits the column always fails.
    pub is_required: bool,
    pub is_auto_increment: bool,
}

/// A primary key or another unique index.
pub(super) struct Index {
    pub name: String,
    pub parts: Vec<IndexPart>,
}

/// One column or expression of an index.
pub(super) struct IndexPart {
    /// `None` for an expression.
    pub column: Option<String>,
    /// The length of the indexed prefix, if the index leaves out the rest of a value.
    pub prefix: Option<u32>,
}

impl Table {
    /// Reads a table's definition. In a transaction, it then cannot change until that ends.
    pub(super) async fn read(connection: &mut Connection, name: &TableName) -> Result<Self, Error> {
        let mut table = Self {
            name: name.clone(),
            flavor: connection.flavor,
            engine: None,
            columns: Vec::new(),
            unique_indexes: Vec::new(),
            foreign_keys: Vec::new(),
        };

        // This takes the metadata lock. Unlike the information schema, it also tells a missing table from a hidden one.
        match connection.run(&format!("SELECT 1 FROM {name} LIMIT 0")).await {
            Err(error) if is_missing_table(&error) => return Ok(table),
            result => result?,
        }

        let params = (name.database.as_str(), name.table.as_str());
        table.engine = connection.select::<Option<String>>(ENGINE, params).await?.pop().flatten();
        table.columns = connection.select(COLUMNS, params).await?.into_iter().map(TableColumn::new).collect();

        for (name, column, prefix) in connection.select::<(String, _, _)>(UNIQUE_INDEXES, params).await? {
            let part = IndexPart { column, prefix };
            match table.unique_indexes.last_mut() {
                Some(index) if index.name == name => index.parts.push(part),
                _ => table.unique_indexes.push(Index { name, parts: vec![part] }),
            }
        }

        for (name, database, parent) in connection.select::<(String, _, _)>(FOREIGN_KEYS, params).await? {
            table.foreign_keys.push((name, TableName { database, table: parent }));
        }
        Ok(table)
    }

    pub(super) fn column(&self, name: &str) -> Option<&TableColumn> {
        // The first search is much faster, which matters for a wide table.
        let exact = self.columns.iter().find(|column| column.name == name);
        exact.or_else(|| self.columns.iter().find(|column| is_same(&column.name, name)))
    }
}

impl TableColumn {
    fn new(row: ColumnRow) -> Self {
        let (name, data_type, declared, collation, length, scale, digits, is_nullable, has_default, extra) = row;
        let extra = extra.unwrap_or_default();
        let is_auto_increment = extra.contains("auto_increment");

        // An ENUM defaults to its first value.
        let is_filled = has_default || is_auto_increment || extra.contains("GENERATED") || data_type == "enum";
        Self {
            name,
            kind: Kind::new(&data_type, scale.or(digits).unwrap_or_default()),
            data_type,
            declared,
            collation,
            length: length.unwrap_or_default(),
            is_nullable,
            is_required: !is_nullable && !is_filled,
            is_auto_increment,
        }
    }

    /// Returns the clause of `ALTER TABLE` that gives the column another type.
    pub(super) fn modify(&self, sql_type: &str) -> String {
        let null = if self.is_nullable { "" } else { " NOT NULL" };
        format!("MODIFY {} {sql_type}{null}", quote(&self.name))
    }

    /// Returns the largest value of an integer column.
    pub(super) fn max_integer(&self) -> u64 {
        let bits = match self.data_type.as_str() {
            "tinyint" => 8,
            "smallint" => 16,
            "mediumint" => 24,
            "int" => 32,
            _ => 64,
        };
        let sign_bits = u32::from(!self.declared.contains("unsigned"));
        u64::MAX >> (64 - bits + sign_bits)
    }
}
