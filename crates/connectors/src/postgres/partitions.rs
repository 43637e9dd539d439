//! Reads the time range of a partitioned table, to judge a row that no partition accepts.

use std::time::SystemTime;

use squall::{Column, DataType, Timestamp, Value};
use tokio_postgres::error::DbError;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use super::names::quote;
use crate::database::held::Suspect;

/// Returns the first column of the partition key if it is a date or a time, and the lowest bound in microseconds.
const TIME_KEY: &str = "
SELECT attname::text, (
    SELECT extract(epoch FROM min(substring(pg_catalog.pg_get_expr(relpartbound, c.oid) FROM '''([^'']+)''')::timestamptz))
    FROM pg_catalog.pg_inherits JOIN pg_catalog.pg_class c ON c.oid = inhrelid WHERE inhparent = partrelid
)::float8 * 1e6
FROM pg_catalog.pg_partitioned_table JOIN pg_catalog.pg_attribute ON attrelid = partrelid AND attnum = partattrs[0]
WHERE partrelid = pg_catalog.to_regclass($1)
  AND atttypid IN ('date'::regtype, 'timestamp'::regtype, 'timestamptz'::regtype)";

/// Judges a row for which `error` reports no partition. The transaction must be at the savepoint `part`.
pub(super) async fn judge(client: &Client, error: &DbError, input: &[Column], row: &[Value]) -> Result<Suspect, Error> {
    let Some((schema, table)) = error.schema().zip(error.table()) else { return Ok(Suspect::Doubtful) };
    // The sink writes UTC to columns without a time zone.
    client.batch_execute("SET LOCAL timezone = 'UTC'").await?;
    let table = format!("{}.{}", quote(schema), quote(table));
    let key = client.query_typed_opt(TIME_KEY, &[(&table, Type::TEXT)]).await?;
    client.batch_execute("ROLLBACK TO part").await?;
    let Some(key) = key else { return Ok(Suspect::Doubtful) };
    let (name, oldest): (&str, Option<f64>) = (key.try_get(0)?, key.try_get(1)?);
    let time = match input.iter().zip(row).find(|(column, _)| column.name == name) {
        Some((_, Value::Null)) => return Ok(Suspect::Outlier),
        Some((_, Value::Str(text))) => {
            let json = serde_json::Value::from(text.as_str()).to_string();
            squall_formats::parse_json(&json, DataType::Timestamp).ok().and_then(|time| time.as_timestamp())
        }
        other => other.and_then(|(_, value)| value.as_timestamp()),
    };
    let now = Timestamp::from_micros(SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as i64));
    let oldest = oldest.map(|micros| Timestamp::from_micros(micros as i64));
    Ok(time.map_or(Suspect::Doubtful, |time| Suspect::without_partition(time, oldest, now)))
}
