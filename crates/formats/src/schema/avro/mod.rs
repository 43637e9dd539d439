//! Apache Avro.

pub(super) mod container;
mod datum;
mod tolerance;
mod write;

use squall::{Column, Value};

pub(super) use self::datum::AvroSchema;
pub(super) use self::write::derive;
use super::codec::Codec;

impl Codec for AvroSchema {
    fn to_json(&self, mut data: &[u8], _: bool) -> Result<String, String> {
        let json = self.reader()?.next(&mut data)?;
        if data.is_empty() { json } else { Err(format!("{} bytes follow the record", data.len())) }
    }

    fn check_columns(&self, columns: &[Column]) -> Result<(), String> {
        write::check_columns(self, columns)
    }

    fn write(&self, columns: &[Column], row: &[Value], _: bool, out: &mut Vec<u8>) -> Result<(), String> {
        write::row(self, columns, row, out)
    }
}
