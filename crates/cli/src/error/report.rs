//! Prints errors.

use std::process::ExitCode;

use super::{CliError, Diagnostic};
use crate::output::{Output, write_stderr};

/// Prints an error to stderr in the requested format and returns its exit code.
pub fn report(error: &CliError, output: Option<Output>) -> ExitCode {
    if let CliError::InvalidFile(invalid) = error {
        write_stderr(&if output == Some(Output::Json) { problems_as_json(invalid) } else { format!("{invalid}\n") });
        return error.exit().into();
    }
    for diagnostic in error.diagnostics() {
        match output {
            Some(Output::Json) => write_stderr(&format!("{}\n", diagnostic.json())),
            Some(Output::Table | Output::Wide) | None => write_stderr(&diagnostic.text()),
        }
    }
    error.exit().into()
}

/// Formats each problem of a pipeline as a line of JSON, with its place in the file.
fn problems_as_json(invalid: &squall_pipeline::InvalidFile) -> String {
    let line = |problem: &squall_pipeline::Problem| {
        let next = problem.help.clone().unwrap_or_else(|| format!("see `squall explain {}`", problem.code));
        let mut json =
            Diagnostic { code: problem.code, what: problem.message.clone(), causes: Vec::new(), next }.json();
        let (line, column) = invalid.position(problem).unzip();
        json["error"]["location"] = serde_json::json!({ "file": invalid.file(), "line": line, "column": column });
        format!("{json}\n")
    };
    invalid.problems().iter().map(line).collect()
}
