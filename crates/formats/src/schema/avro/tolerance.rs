//! Accepts the schemas that registries accept.
//!
//! Registries check neither names nor defaults by default. Data can be read with the schema that wrote it regardless,
//! because its encoding depends on neither.

use apache_avro::AvroResult;
use apache_avro::validator::{
    self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator, SchemaNamespaceValidator,
};
use serde_json::Value as Json;

struct AnyName;

impl SchemaNameValidator for AnyName {
    /// Returns the start of the name without its namespace.
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

/// Makes the library accept any name. Its validators are global, and can be set only before their first use.
pub(super) fn accept_any_name() {
    drop(validator::set_schema_name_validator(Box::new(AnyName)));
    drop(validator::set_schema_namespace_validator(Box::new(AnyName)));
    drop(validator::set_enum_symbol_name_validator(Box::new(AnyName)));
    drop(validator::set_record_field_name_validator(Box::new(AnyName)));
}

/// Returns a schema without its defaults.
pub(super) fn without_defaults(schema: &str) -> Result<String, String> {
    // The parser limits the depth, and with it the recursion.
    fn strip(json: &mut Json) {
        match json {
            Json::Array(items) => items.iter_mut().for_each(strip),
            Json::Object(members) => {
                members.remove("default");
                members.values_mut().for_each(strip);
            }
            _ => {}
        }
    }
    let mut json = serde_json::from_str(schema).map_err(|error| format!("it is not valid JSON: {error}"))?;
    strip(&mut json);
    Ok(json.to_string())
}
