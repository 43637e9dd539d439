//! The JSON Schema of pipeline files, for editors.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use squall_connectors::facts::OptionRole;
use squall_subprocess::PythonFunctionOptions;

use crate::check::scaling::ScalingKeys;
use crate::connectors::{ConnectorType, Registry};
use crate::keys::{
    CheckpointKeys, CommonKeys, DeployKeys, EventTimeKeys, InputKey, ResultKeys, SinkKeys, SpoutKeys, SqlKeys,
    StateKeys, TableKeys, TopKeys, ViewKeys,
};
use crate::operators::OPERATORS;
use crate::options::schema_of;

/// Returns the JSON Schema (draft 7) of a pipeline file.
pub fn schema() -> Value {
    let registry = Registry::new();
    let common = schema_of::<CommonKeys>;
    let mut sql = section("sql", vec![schema_of::<SqlKeys>(), common()]);
    sql["required"] = json!(["sql"]);
    let operators = OPERATORS.iter().map(|it| section(it.name, vec![(it.schema)(), schema_of::<InputKey>(), common()]));
    let named = |description: &str, kinds: Vec<Value>| {
        let kinds = json!({ "anyOf": kinds });
        json!({ "description": description, "type": "object", "additionalProperties": kinds })
    };
    let rows = json!({ "type": "array", "items": { "type": ["object", "string"] } });
    let rows =
        |description: &str| json!({ "description": description, "type": "object", "additionalProperties": rows });
    let test = json!({
        "type": "object",
        "properties": {
            "input": rows("The rows of each source and table."),
            "expect": rows("The expected rows of each sink or stream."),
            "now": { "description": "The time at which the simulated clock starts." },
            "until": { "description": "The time to which queries with `follow_clock` advance after the input." },
        },
        "required": ["expect"],
        "additionalProperties": false,
    });
    let mut root = schema_of::<TopKeys>();
    accept_placeholders(&mut root);
    root["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    root["title"] = json!("Squall pipeline file");
    root["description"] = json!("A topology of sources, SQL queries and sinks.");
    root["additionalProperties"] = json!(false);
    root["required"] = json!(["name"]);
    root["allOf"] = json!([{ "anyOf": [{ "required": ["spout"] }, { "required": ["source"] }] }]);
    root["anyOf"] = json!([{ "required": ["sink"] }, { "required": ["view"] }, { "required": ["result"] }]);
    let mut view = schema_of::<ViewKeys>();
    accept_placeholders(&mut view);
    view["additionalProperties"] = json!(false);
    let properties = &mut root["properties"];
    properties["params"] = json!({
        "description": "Parameters and their defaults.",
        "type": "object",
        "additionalProperties": { "type": ["string", "number", "boolean"] },
    });
    for (section, schema) in [
        ("checkpoints", schema_of::<CheckpointKeys>()),
        ("state", schema_of::<StateKeys>()),
        ("deploy", schema_of::<DeployKeys>()),
        ("scaling", schema_of::<ScalingKeys>()),
    ] {
        properties[section] = schema;
        properties[section]["additionalProperties"] = json!(false);
        accept_placeholders(&mut properties[section]);
    }
    properties["spout"] = named("Sources.", sections(&registry.sources, &[schema_of::<SpoutKeys>(), common()]));
    properties["source"] = properties["spout"].clone();
    properties["bolt"] = named("Queries and other operators.", [sql].into_iter().chain(operators).collect());
    properties["sink"] = named("Sinks.", sections(&registry.sinks, &[schema_of::<SinkKeys>(), common()]));
    properties["view"] = named("Live views in the dashboard.", vec![view]);
    properties["result"] = named("Results that clients read.", vec![result()]);
    properties["table"] = named("Lookup tables.", sections(&registry.tables, &[schema_of::<TableKeys>()]));
    let mut function = schema_of::<PythonFunctionOptions>();
    accept_placeholders(&mut function);
    function["additionalProperties"] = json!(false);
    properties["function"] = named("Python functions that queries can call.", vec![function]);
    properties["test"] = named("Fixtures for `squall test`.", vec![test]);
    root
}

/// Returns the schema of a result, which has no `type`.
fn result() -> Value {
    let mut result = section("result", vec![schema_of::<ResultKeys>(), schema_of::<CommonKeys>()]);
    result["required"] = json!([]);
    if let Some(properties) = result["properties"].as_object_mut() {
        properties.remove("type");
    }
    result
}

/// Returns the JSON Schema of each set of options, by names such as `source kafka`. The docs' tables come from these.
pub fn option_schemas() -> BTreeMap<String, Value> {
    fn named<T: ?Sized>(kind: &str, types: &[ConnectorType<T>]) -> Vec<(String, Value)> {
        types.iter().map(|it| (format!("{kind} {}", it.name), (it.schema)())).collect()
    }
    let Registry { sources, sinks, tables } = Registry::new();
    let own = [
        ("keys top", schema_of::<TopKeys>()),
        ("keys checkpoints", schema_of::<CheckpointKeys>()),
        ("keys state", schema_of::<StateKeys>()),
        ("keys deploy", schema_of::<DeployKeys>()),
        ("keys scaling", schema_of::<ScalingKeys>()),
        ("keys common", schema_of::<CommonKeys>()),
        ("keys spout", schema_of::<SpoutKeys>()),
        ("keys event_time", schema_of::<EventTimeKeys>()),
        ("keys sql", schema_of::<SqlKeys>()),
        ("keys sink", schema_of::<SinkKeys>()),
        ("keys view", schema_of::<ViewKeys>()),
        ("keys result", schema_of::<ResultKeys>()),
        ("keys table", schema_of::<TableKeys>()),
        ("keys function", schema_of::<PythonFunctionOptions>()),
        ("keys step", schema_of::<squall_operators::PatternStep>()),
    ];
    let mut own = own.map(|(name, schema)| (name.to_owned(), schema)).to_vec();
    own.extend(OPERATORS.iter().map(|it| (format!("bolt {}", it.name), (it.schema)())));
    [own, named("source", &sources), named("sink", &sinks), named("table", &tables)].into_iter().flatten().collect()
}

/// Returns the types or values that an option's schema accepts.
pub fn option_types(schema: &Value) -> Vec<String> {
    let list = |key: &str| match &schema[key] {
        Value::Null => Vec::new(),
        Value::Array(values) => values.clone(),
        value => vec![value.clone()],
    };
    let alternatives = [list("anyOf"), list("oneOf"), list("allOf")].concat();
    let values = [list("enum"), list("const")].concat();
    if alternatives.iter().any(|it| it["properties"].get("env").is_some()) {
        return vec!["secret".to_owned()];
    }
    let mut found: Vec<String> = alternatives.iter().flat_map(option_types).collect();
    found.extend(values.iter().filter_map(Value::as_str).map(|value| format!("`{value}`")));
    if found.is_empty() {
        let types = list("type");
        let types = types.iter().filter_map(Value::as_str).filter(|name| *name != "null");
        found.extend(types.map(|name| name.replace("object", "table")));
    }
    found.dedup();
    found
}

fn sections<T: ?Sized>(types: &[ConnectorType<T>], shared: &[Value]) -> Vec<Value> {
    types.iter().map(|it| section(it.name, [&[(it.schema)()], shared].concat())).collect()
}

/// Merges the schemas of the structs that read one section.
fn section(type_name: &str, parts: Vec<Value>) -> Value {
    let mut merged = json!({ "title": type_name, "type": "object", "additionalProperties": false });
    if let Some(description) = parts.first().and_then(|part| part.get("description")) {
        merged["description"] = description.clone();
    }
    let mut required = vec![json!("type")];
    for mut part in parts {
        accept_placeholders(&mut part);
        required.extend(part["required"].as_array().into_iter().flatten().cloned());
        for (key, property) in part["properties"].as_object().into_iter().flatten() {
            merged["properties"][key] = property.clone();
        }
    }
    merged["properties"]["type"] = json!({ "const": type_name });
    merged["required"] = required.into();
    merged
}

/// Lets each property that is not free text also be a string with a `${name}` placeholder.
fn accept_placeholders(schema: &mut Value) {
    for property in
        schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flat_map(|it| it.values_mut())
    {
        accept_placeholders(property);
        let has_type = |name: &str| property["type"] == name || property["type"][0] == name;
        let is_choice = property.get("enum").or_else(|| property.get("oneOf")).is_some();
        if is_choice || ["integer", "number", "boolean"].into_iter().any(has_type) {
            let mut own = property.take();
            for note in ["description", "default", OptionRole::KEY] {
                if let Some(value) = own.as_object_mut().and_then(|own| own.remove(note)) {
                    property[note] = value;
                }
            }
            property["anyOf"] = json!([own, { "type": "string", "pattern": "\\$\\{" }]);
        }
    }
}
