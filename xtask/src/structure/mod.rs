//! Checks of the project's structure. Each is a pure function from data to findings, so it can be unit tested.

use self::finding::Finding;
use crate::error::Error;
use crate::source::{Source, sources};
use crate::workspace::{Files, Metadata, read_files};

mod commands;
mod crates;
mod cycles;
mod errors;
mod finding;
mod leaks;
mod lengths;
mod rings;
mod strays;

/// The project, as the checks see it.
struct Project {
    metadata: Metadata,
    files: Files,
    sources: Vec<Source>,
}

/// Runs every check and prints the findings. Fails if there are any.
pub fn run() -> Result<(), Error> {
    let metadata = Metadata::read()?;
    let files = read_files(&metadata.workspace_root)?;
    let project = Project { sources: sources(&files), metadata, files };
    let found: usize = checks(&project).into_iter().map(|(name, findings)| report(name, &findings)).sum();
    if found == 0 { Ok(()) } else { Err(Error::Findings(found)) }
}

fn checks(project: &Project) -> [(&'static str, Vec<Finding>); 8] {
    let Project { metadata, files, sources } = project;
    [
        ("rings", rings::check(metadata)),
        ("crates", crates::check(metadata, files)),
        ("module cycles", cycles::check(sources)),
        ("cores are pure", strays::check(metadata, sources)),
        ("file lengths", lengths::files(sources)),
        ("README and CI agree", commands::check(files)),
        ("error pages", errors::check(files, sources)),
        ("nothing leaks", leaks::check(metadata, files)),
    ]
}

fn report(name: &str, findings: &[Finding]) -> usize {
    println!(
        "  {name}: {}",
        if findings.is_empty() { "ok".to_owned() } else { format!("{} findings", findings.len()) }
    );
    for finding in findings {
        println!("  - {finding}");
    }
    findings.len()
}

#[cfg(test)]
mod sample;
