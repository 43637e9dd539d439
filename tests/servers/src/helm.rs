//! The Helm command-line tool.

use std::path::Path;
use std::process::Command;

use crate::install::{cache, lock, search_path};
use crate::process::run;

/// Renders a chart as the release `test` with these `--set` values. Installs Helm from conda-forge if it is missing.
///
/// # Errors
/// Returns Helm's output if the chart does not render.
pub fn helm_template(chart: &Path, values: &[&str]) -> Result<String, String> {
    let prefix = cache().join("helm");
    let _lock = lock("helm");
    let program = search_path().into_iter().map(|dir| dir.join("helm")).find(|program| program.is_file());
    let program = program.unwrap_or_else(|| prefix.join("bin/helm"));
    if !program.is_file() {
        let mut install = Command::new("micromamba");
        install.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]).arg(&prefix);
        let installed = run(install.arg("kubernetes-helm"), b"");
        installed.unwrap_or_else(|error| panic!("this test needs `helm`, or `micromamba` to install it: {error}"));
    }
    let mut helm = Command::new(program);
    helm.args(["template", "test"]).arg(chart).args(values.iter().map(|value| format!("--set={value}")));
    run(&mut helm, b"")
}
