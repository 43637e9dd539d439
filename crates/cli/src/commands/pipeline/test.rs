//! `squall test`: runs the fixtures of a pipeline.

use std::process::ExitCode;

use serde_json::{Value, json};
use squall_pipeline::TestResult;

use super::PathsArgs;
use super::progress::{is_from_component, print_logs};
use crate::client::Output;
use crate::error::{CliError, PipelineError};
use crate::output::{View, show};

/// The most differing rows or errors of one kind that the text output lists.
const MAX_LINES: usize = 20;

struct Results(Vec<TestResult>);

impl Results {
    fn failed(&self) -> usize {
        self.0.iter().filter(|result| !result.passed()).count()
    }
}

fn lines(prefix: &str, lines: &[String]) -> String {
    let shown = lines.iter().take(MAX_LINES).map(|line| format!("{prefix}{line}\n"));
    let more = lines.len().saturating_sub(MAX_LINES);
    shown.chain((more > 0).then(|| format!("{prefix}and {more} more\n"))).collect()
}

impl View for Results {
    fn text(&self, _: bool) -> String {
        let mut text = String::new();
        for result in &self.0 {
            text += &format!("test {} ... {}\n", result.name, if result.passed() { "ok" } else { "FAILED" });
            for it in &result.mismatches {
                let (missing, unexpected) = (it.missing.len(), it.unexpected.len());
                text += &format!(
                    "  {}: {} as expected, {missing} missing (-), {unexpected} unexpected (+)\n",
                    it.stream, it.matched
                );
                text += &(lines("    - ", &it.missing) + &lines("    + ", &it.unexpected));
            }
            text += &lines("  ", &result.errors);
        }
        text + &format!("{} passed, {} failed\n", self.0.len() - self.failed(), self.failed())
    }

    fn json(&self) -> Value {
        let test = |it: &TestResult| {
            let mut test = json!(it);
            test["passed"] = it.passed().into();
            test
        };
        json!({
            "passed": self.0.len() - self.failed(), "failed": self.failed(),
            "tests": self.0.iter().map(test).collect::<Vec<_>>(),
        })
    }
}

/// Runs the tests. Exits with 1 if one fails, or if no file has any.
pub fn test(args: &PathsArgs, output: Output) -> Result<ExitCode, CliError> {
    print_logs(output, is_from_component);

    let mut results = Results(Vec::new());
    let failure = args.each(output, |pipeline| {
        for mut result in pipeline.test() {
            if !args.is_one_file() {
                result.name = format!("{}.{}", pipeline.name(), result.name);
            }
            results.0.push(result);
        }
    })?;
    if results.0.is_empty() && failure.is_none() {
        return Err(PipelineError::NoTests(args.paths[0].clone()).into());
    }

    show(&results, output)?;
    Ok(failure.unwrap_or_else(|| ExitCode::from(u8::from(results.failed() > 0))))
}
