//! Converts the results that pipelines declare.

use squall_types::Column;
use squall_types::contract::{ResultCatalog, ResultSchema, ResultSchemas};

use crate::v1;

/// Returns the messages for a pipeline's results.
pub fn to_declared(results: ResultSchemas) -> Vec<v1::DeclaredResult> {
    let column = |it: Column| v1::ResultColumn { r#type: it.data_type.to_string(), name: it.name };
    let declared = results.into_iter().map(|(name, schema)| v1::DeclaredResult {
        name,
        columns: schema.columns.into_iter().map(column).collect(),
        identity: schema.identity,
        local_columns: schema.local,
    });
    declared.collect()
}

/// Reads the columns of a result. It leaves out those whose type only a later release knows.
pub fn columns(columns: &[v1::ResultColumn]) -> Vec<Column> {
    columns.iter().filter_map(|it| Some(Column::new(it.name.as_str(), it.r#type.parse().ok()?))).collect()
}

/// Reads the results of several pipelines.
pub fn catalog(pipelines: &[v1::PipelineResults]) -> ResultCatalog {
    let result = |it: &v1::DeclaredResult| {
        let schema = ResultSchema {
            columns: columns(&it.columns),
            identity: it.identity.clone(),
            local: it.local_columns.clone(),
        };
        (it.name.clone(), schema)
    };
    pipelines.iter().map(|it| (it.pipeline.clone(), it.results.iter().map(result).collect())).collect()
}
