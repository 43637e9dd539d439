//! Decoders and encoders for JSON, CSV, logs, text lines, bytes, Avro and Protobuf.
//!
//! A [`Reader`] cuts a file or stream into [`Chunk`]s of whole records. A [`Decoder`] turns a chunk, or one broker
//! message, into typed rows. The [`pool`] decodes chunks on all cores and returns the results in order. An
//! [`Encoder`] turns rows back into bytes.

// The library needs only the part of the SDK that is below the runtime. Its tests use the whole SDK.
#[cfg(not(test))]
extern crate squall_component as squall;

mod convert;
mod decode;
mod dialect;
mod encode;
mod error;
mod evidence;
mod fields;
mod infer;
mod options;
mod pattern;
pub mod pool;
mod read;
mod schema;
mod search;
mod size;
mod table;

pub use convert::{parse_json, parse_rounded, parse_text, parse_timestamp};
pub use decode::{BatchBuilder, Decoder, Filter, Output, Pushdown, RangeFilter, typed_value};
pub use encode::{Encoder, write_json, write_text, write_typed_json};
pub use error::{EncodeError, FormatError, ReadError};
pub use fields::{Field, FieldType, Fields, TimeUnit};
pub use infer::{Audit, Disorder, Hints, Messages, Sample, Survey, TextOrder, infer, infer_messages, infer_stream};
pub use options::{DecimalEncoding, DecodeOptions, EncodeOptions, Format, SourceOptions};
pub use read::input::{decompress, is_compressed};
pub use read::{Chunk, Cursor, Reader, Step};
pub use schema::{IMPORT_ROOT, IMPORTS_SUFFIX, RegistryError, SchemaEncoder, SchemaRegistryOptions, pack_imports};
pub use size::Size;
pub use table::{Table, read_all, read_into};
