//! Runs the probe: a program that does a benchmark's work without a framework, as a reference for its speed.

use std::path::Path;

use super::spec::Metrics;
use crate::shell::Cmd;

/// Runs one variant of the probe at `program` for this many seconds.
///
/// # Errors
/// Returns a message if the probe fails or prints no metrics.
pub fn run(program: &Path, variant: &str, seconds: f64) -> Result<Metrics, String> {
    let cmd = Cmd::at(program, &[variant, &seconds.to_string()]);
    metrics(&cmd.output().map_err(|error| error.to_string())?)
}

fn metrics(text: &str) -> Result<Metrics, String> {
    serde_json::from_str(text).map_err(|error| format!("the probe printed invalid JSON: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_the_probe_is_parsed_into_metrics() {
        let metrics = metrics("{\"mwords_s\":56.1,\"cores\":2,\"cpu_s_per_m\":0.035}\n").unwrap();
        assert_eq!(
            metrics.into_iter().collect::<Vec<_>>(),
            [("cores".to_owned(), 2.0), ("cpu_s_per_m".to_owned(), 0.035), ("mwords_s".to_owned(), 56.1)]
        );
    }

    #[test]
    fn a_failed_probe_names_its_variant_and_invalid_output_is_an_error() {
        assert!(run(Path::new("false"), "chian", 1.0).unwrap_err().contains("chian"));
        assert!(metrics("").is_err());
        assert!(metrics("boo").is_err());
    }
}
