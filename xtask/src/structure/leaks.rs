//! Checks that the project refers to no path outside the workspace.

use super::Finding;
use crate::workspace::{Files, Metadata};

/// Finds path dependencies outside the workspace, and mentions of the absolute path of this checkout.
pub fn check(metadata: &Metadata, files: &Files) -> Vec<Finding> {
    // A checkout at `/src` or `/squall` has a path that ordinary text contains too.
    let root = &metadata.workspace_root;
    let checked = files.iter().filter(|_| root.components().count() > 2);
    let lines = checked.flat_map(|(path, text)| leaks(path, text, &format!("{}/", root.display())));
    outside(metadata).into_iter().chain(lines).collect()
}

fn outside(metadata: &Metadata) -> Vec<Finding> {
    let mut findings = Vec::new();
    for package in &metadata.packages {
        let paths = package.dependencies.iter().filter_map(|it| it.path.as_ref().map(|path| (&it.name, path)));
        for (name, _) in paths.filter(|(_, path)| !path.starts_with(&metadata.workspace_root)) {
            let what = format!("takes {name} from outside of the workspace");
            findings.push(Finding::new(&package.name, what, "depend on a published version"));
        }
    }
    findings
}

fn leaks(path: &str, text: &str, checkout: &str) -> Vec<Finding> {
    let finding =
        |number| Finding::new(format!("{path}:{number}"), format!("mentions `{checkout}`"), "use a relative path");
    (1..).zip(text.lines()).filter(|(_, line)| line.contains(checkout)).map(|(number, _)| finding(number)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample::{files, metadata};
    use super::*;

    #[test]
    fn a_mention_of_the_checkout_is_found_with_its_line() {
        let mut metadata = metadata(&[]);
        let files = files(&[("docs/a.md", "a\nsee /some/checkout/x\n")]);
        metadata.workspace_root = "/some/checkout".into();
        assert_eq!(check(&metadata, &files)[0].place, "docs/a.md:2");
        for root in ["/checkout", "/some/check"] {
            metadata.workspace_root = root.into();
            assert_eq!(check(&metadata, &files), []);
        }
    }

    #[test]
    fn a_dependency_from_outside_is_found() {
        let mut metadata = metadata(&[("squall", &["probe"])]);
        metadata.packages[0].dependencies[0].path = Some("/w/crates/probe".into());
        assert_eq!(check(&metadata, &files(&[])), []);
        metadata.packages[0].dependencies[0].path = Some("/elsewhere/probe".into());
        assert_eq!(check(&metadata, &files(&[]))[0].what, "takes probe from outside of the workspace");
    }
}
