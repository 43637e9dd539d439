//! Apache Avro.

pub(super) mod container;
mod datum;
mod layout;
mod scalar;
mod schema;
mod tolerance;
mod types;
mod wire;
mod write;

use std::sync::Arc;

use squall::{Column, Value};

pub(super) use self::schema::AvroSchema;
pub(super) use self::write::derive;
use super::codec::Codec;
use super::tree::{RecordReader, Selection, Tree};

impl Codec for AvroSchema {
    fn name(&self) -> &'static str {
        "Avro"
    }

    fn avro_json(&self) -> Option<Arc<str>> {
        Some(self.json.clone())
    }

    fn read(&self, mut data: &[u8], _: bool, selection: &Selection) -> Result<Tree, String> {
        let tree = self.layout.read(&mut data, selection).map_err(|damage| damage.to_string())?;
        if data.is_empty() { tree } else { Err(format!("{} bytes follow the record", data.len())) }
    }

    fn record_reader(&self) -> Option<Arc<dyn RecordReader>> {
        self.layout.fields()?;
        Some(self.layout.clone())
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
