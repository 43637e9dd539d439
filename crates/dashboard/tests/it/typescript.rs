//! Keeps the UI's types equal to the OpenAPI description. `SQUALL_WRITE_GOLDEN=1` rewrites them.

use std::path::Path;

use serde_json::Value;

const HEADER: &str = "\
// Generated from the API's Rust types. To update: SQUALL_WRITE_GOLDEN=1 cargo xtask test dashboard
// /api/v1/openapi.json lists the routes.

export type Json = null | boolean | number | string | Json[] | { [key: string]: Json };
";

fn comment(schema: &Value, indent: &str) -> String {
    schema["description"].as_str().map_or_default(|it| format!("{indent}/** {} */\n", it.replace('\n', " ")))
}

/// Returns the alternatives of a schema's type.
fn alternatives(schema: &Value) -> Vec<String> {
    if let Some(reference) = schema["$ref"].as_str() {
        return vec![reference.strip_prefix("#/components/schemas/").unwrap().to_owned()];
    }
    if let Some(constant) = schema.get("const") {
        return vec![constant.to_string()];
    }
    if let Some(values) = schema["enum"].as_array() {
        return values.iter().map(Value::to_string).collect();
    }
    if let Some(schemas) = schema["oneOf"].as_array().or_else(|| schema["anyOf"].as_array()) {
        return schemas.iter().flat_map(alternatives).collect();
    }
    match &schema["type"] {
        Value::Array(kinds) => kinds.iter().map(|kind| of_kind(kind.as_str().unwrap(), schema)).collect(),
        Value::String(kind) => vec![of_kind(kind, schema)],
        _ => vec!["Json".to_owned()],
    }
}

fn of_kind(kind: &str, schema: &Value) -> String {
    match kind {
        "integer" => "number".to_owned(),
        "array" => match &alternatives(&schema["items"])[..] {
            [item] => format!("{item}[]"),
            items => format!("({})[]", items.join(" | ")),
        },
        "object" if schema.get("properties").is_some() => {
            format!("{{ {} }}", fields(schema).map(|(field, _)| field).collect::<Vec<_>>().join("; "))
        }
        "object" => format!("{{ [key: string]: {} }}", alternatives(&schema["additionalProperties"]).join(" | ")),
        other => other.to_owned(),
    }
}

fn fields(schema: &Value) -> impl Iterator<Item = (String, &Value)> {
    schema["properties"].as_object().unwrap().iter().map(|(name, field)| {
        let is_required = schema["required"].as_array().is_some_and(|names| names.iter().any(|it| it == name));
        (format!("{name}{}: {}", if is_required { "" } else { "?" }, alternatives(field).join(" | ")), field)
    })
}

fn declaration(name: &str, schema: &Value) -> String {
    if schema.get("properties").is_none() {
        let alternatives: String = alternatives(schema).iter().map(|it| format!("\n  | {it}")).collect();
        return format!("\n{}export type {name} ={alternatives};\n", comment(schema, ""));
    }
    let fields: String =
        fields(schema).map(|(field, schema)| format!("{}  {field};\n", comment(schema, "  "))).collect();
    format!("\n{}export interface {name} {{\n{fields}}}\n", comment(schema, ""))
}

#[test]
fn the_ui_types_are_current() {
    let api = squall_dashboard::openapi();
    let mut types = HEADER.to_owned();
    types.extend(api["components"]["schemas"].as_object().unwrap().iter().map(|(name, it)| declaration(name, it)));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("ui/src/api/types.ts");
    if std::env::var_os("SQUALL_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, &types).unwrap();
    }
    assert!(std::fs::read_to_string(&path).unwrap() == types, "regenerate {path:?} with SQUALL_WRITE_GOLDEN=1");
}
