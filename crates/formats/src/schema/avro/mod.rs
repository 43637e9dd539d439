//! Apache Avro.

pub(super) mod container;
mod datum;
mod tolerance;
mod types;
mod write;

use std::sync::Arc;

use squall::{Column, Value};

pub(super) use self::datum::AvroSchema;
pub(super) use self::write::derive;
use super::codec::Codec;
use super::tree::{Selection, Tree};

impl Codec for AvroSchema {
    fn name(&self) -> &'static str {
        "Avro"
    }

    fn avro_json(&self) -> Option<Arc<str>> {
        Some(self.json.clone())
    }

    fn read(&self, mut data: &[u8], _: bool, selection: &Selection) -> Result<Tree, String> {
        let tree = self.reader()?.next(&mut data, selection)?;
        if data.is_empty() { tree } else { Err(format!("{} bytes follow the record", data.len())) }
    }

    fn columns(&self, _: &[u8]) -> Vec<Column> {
        types::columns(self)
    }

    fn check_columns(&self, columns: &[Column]) -> Result<(), String> {
        write::check_columns(self, columns)
    }

    fn write(&self, columns: &[Column], row: &[Value], _: bool, out: &mut Vec<u8>) -> Result<(), String> {
        write::row(self, columns, row, out)
    }
}
