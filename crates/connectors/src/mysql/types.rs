//! Relates the types of an input to those of a table's columns.

use squall::DataType;

use super::connection::Flavor;

/// The most digits that a `DECIMAL` has after its point.
pub(super) const MAX_SCALE: u8 = 30;
/// An index holds 3,072 bytes, which is 768 characters. This leaves room for a few columns of other types.
const INDEX_CHARS: usize = 750;
const KEY_CHARS: usize = 255;

/// The family of a column's type, which decides the form in which it gets a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Integer,
    Decimal {
        scale: u8,
    },
    /// `FLOAT`, `DOUBLE`, `BIT` or `YEAR`.
    OtherNumber,
    Text,
    Binary,
    /// `DATETIME` or `TIMESTAMP`, with this many digits after the seconds.
    DateTime {
        digits: u8,
    },
    Date,
    Json,
    Other,
}

impl Kind {
    /// Classifies a `DATA_TYPE` of the information schema. `digits` is the type's number of digits after the point.
    pub(super) fn new(data_type: &str, digits: u8) -> Self {
        match data_type {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => Self::Integer,
            "decimal" => Self::Decimal { scale: digits },
            "float" | "double" | "bit" | "year" => Self::OtherNumber,
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" | "enum" | "set" => Self::Text,
            "binary" | "varbinary" | "tinyblob" | "blob" | "mediumblob" | "longblob" => Self::Binary,
            "datetime" | "timestamp" => Self::DateTime { digits },
            "date" => Self::Date,
            "json" => Self::Json,
            _ => Self::Other,
        }
    }

    /// Returns `true` if the column can take values of an input type. Text may be the notation of any type.
    pub(super) fn fits(self, input: DataType) -> bool {
        match (input.base(), self) {
            (DataType::Text, _) | (_, Self::Json) => true,
            (DataType::Bytes, _) => self == Self::Binary,
            (_, Self::Text | Self::Binary) => true,
            (DataType::Bool | DataType::Int | DataType::Float, _) => {
                matches!(self, Self::Integer | Self::Decimal { .. } | Self::OtherNumber)
            }
            (DataType::Timestamp, _) => matches!(self, Self::DateTime { .. } | Self::Date),
            _ => false,
        }
    }
}

/// Returns the collation under which two texts are equal only if their bytes are. `utf8mb4_bin` ignores trailing spaces.
pub(super) fn exact_collation(flavor: Flavor) -> &'static str {
    match flavor {
        Flavor::Mysql => "utf8mb4_0900_bin",
        Flavor::Mariadb => "utf8mb4_nopad_bin",
    }
}

/// Returns the MySQL type that holds the values of a type.
pub(super) fn sql_type(data_type: DataType) -> String {
    let name = match data_type {
        DataType::Bool => "BOOLEAN",
        DataType::Int => "BIGINT",
        DataType::Float => "DOUBLE",
        DataType::Text => "LONGTEXT CHARACTER SET utf8mb4",
        DataType::Bytes => "LONGBLOB",
        DataType::Timestamp => "DATETIME(6)",
        DataType::Date => "DATE",
        DataType::Numeric => return format!("DECIMAL(65, {MAX_SCALE})"),
        DataType::Decimal { precision, scale } => return format!("DECIMAL({precision}, {})", scale.min(MAX_SCALE)),
        _ => "JSON",
    };
    name.to_owned()
}

/// Returns the length of a text column in a key of `columns` columns, so that the key fits an index.
pub(super) fn key_length(columns: usize) -> usize {
    KEY_CHARS.min(INDEX_CHARS / columns.max(1))
}

/// Like [`sql_type`], for a column of a key. Text and bytes get this `length`.
pub(super) fn key_type(data_type: DataType, length: usize, flavor: Flavor) -> String {
    match data_type.base() {
        DataType::Bool | DataType::Int | DataType::Float | DataType::Timestamp => sql_type(data_type),
        DataType::Bytes => format!("VARBINARY({length})"),
        _ => format!("VARCHAR({length}) CHARACTER SET utf8mb4 COLLATE {}", exact_collation(flavor)),
    }
}
