//! Parses an Avro schema.

use std::sync::Arc;

use apache_avro::Schema;
use apache_avro::schema::ResolvedSchema;

use super::layout::Layout;
use super::tolerance::{accept_any_name, without_defaults};
use crate::schema::codec::Definition;

/// A schema with its references.
pub(in crate::schema) struct AvroSchema {
    pub(super) root: Schema,
    /// The schemas that `root` refers to, each after those that it needs itself.
    references: Vec<Schema>,
    /// An array of all these schemas. The library drops the attributes of primitive types, which Debezium needs.
    pub(super) json: Arc<str>,
    pub(super) layout: Arc<Layout>,
}

/// Returns the start of an error of the library, which can quote a whole value.
fn describe(error: apache_avro::Error) -> String {
    error.to_string().chars().take(200).collect()
}

fn resolve<'a>(references: &'a [Schema], root: &'a Schema) -> Result<ResolvedSchema<'a>, String> {
    ResolvedSchema::new_with_schemata(references.iter().chain([root]).collect()).map_err(describe)
}

impl AvroSchema {
    pub fn parse(fetched: &Definition) -> Result<Self, String> {
        accept_any_name();
        let texts: Vec<_> =
            fetched.references.iter().map(|(_, text)| without_defaults(text)).collect::<Result<_, _>>()?;
        let text = without_defaults(&fetched.schema)?;
        let (root, mut pending) = Schema::parse_str_with_list(&text, &texts).map_err(describe)?;

        // The library resolves names in one pass, so a schema can be added only after those that it needs.
        let mut references: Vec<Schema> = Vec::new();
        while let Some(next) = pending.iter().position(|it| resolve(&references, it).is_ok()) {
            references.push(pending.swap_remove(next));
        }

        let json = format!("[{}]", [vec![text], texts].concat().join(",")).into();
        let layout = Arc::new(Layout::new(&root, &resolve(&references, &root)?)?);
        Ok(Self { root, references, json, layout })
    }

    pub(super) fn resolve(&self) -> Result<ResolvedSchema<'_>, String> {
        resolve(&self.references, &self.root)
    }
}
