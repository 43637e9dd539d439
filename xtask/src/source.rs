//! Splits Rust source into lines of product code and lines of test code.
//!
//! It needs no parser. Comments and the contents of literals are blanked out, so that braces in strings cannot mislead
//! it. Matching brackets then finds the items under `#[cfg(test)]`.

use std::collections::BTreeSet;

use crate::workspace::Files;

mod blank;

use blank::blank;

/// A Rust file whose test lines are marked.
#[derive(Debug)]
pub struct Source {
    /// The file's path within the workspace.
    pub path: String,
    code: String,
    test: Vec<bool>,
}

impl Source {
    /// Returns the lines of product code, numbered from 1, with comments and literals blanked out.
    pub fn product(&self) -> impl Iterator<Item = (usize, &str)> {
        self.lines().filter(|(_, _, test)| !test).map(|(number, line, _)| (number, line))
    }

    /// Counts the lines of product code, without blank lines and comments.
    pub fn code_lines(&self) -> usize {
        self.product().filter(|(_, line)| !line.trim().is_empty()).count()
    }

    fn lines(&self) -> impl Iterator<Item = (usize, &str, bool)> {
        self.code.lines().zip(&self.test).enumerate().map(|(index, (line, test))| (index + 1, line, *test))
    }
}

/// Loads the Rust files in `files`.
pub fn sources(files: &Files) -> Vec<Source> {
    let rust = files.iter().filter(|(path, _)| path.ends_with(".rs"));
    let blanked: Vec<_> = rust.map(|(path, text)| (path, blank(text))).collect();
    let declared: BTreeSet<_> = blanked.iter().flat_map(|(path, code)| test_modules(path, code)).collect();
    let whole = |path: &str| is_test_path(path) || declared.iter().any(|module| is_module(path, module));
    let source = |(path, code): (&String, String)| {
        let test = if whole(path) { vec![true; code.lines().count()] } else { test_lines(&code) };
        Source { path: path.clone(), code, test }
    };
    blanked.into_iter().map(source).collect()
}

/// Returns `true` if the path alone makes the file a test.
fn is_test_path(path: &str) -> bool {
    path.split('/').any(|part| part == "tests" || part == "tests.rs")
}

/// Returns `true` if the file is the module with this path (without `.rs`), or one of its submodules.
fn is_module(path: &str, module: &str) -> bool {
    path.strip_prefix(module).is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
}

/// The modules that a file declares as `#[cfg(test)] mod name;`, as paths without `.rs`.
fn test_modules(path: &str, code: &str) -> Vec<String> {
    let stem = path.strip_suffix(".rs").unwrap_or(path);
    let (folder, name) = stem.rsplit_once('/').unwrap_or(("", stem));
    let folder = if matches!(name, "mod" | "lib" | "main") { folder } else { stem };
    let items = test_items(code).into_iter().filter_map(|(from, to)| code[from..to].strip_suffix(';'));
    let modules = items.filter_map(|item| item.rsplit_once("mod ").map(|(_, name)| name.trim()));
    modules.map(|name| format!("{folder}/{name}")).collect()
}

/// Marks each line that belongs to an item behind `#[cfg(test)]`.
fn test_lines(code: &str) -> Vec<bool> {
    let mut test = vec![code.contains("#![cfg(test)]"); code.lines().count()];
    for (from, to) in test_items(code) {
        let line = |at: usize| code[..at].matches('\n').count();
        test[line(from)..=line(to - 1)].fill(true);
    }
    test
}

/// Returns the ranges of the items behind `#[cfg(test)]`, including the attribute.
fn test_items(code: &str) -> Vec<(usize, usize)> {
    let mut items = Vec::new();
    let mut at = 0;
    while let Some(from) = ["#[cfg(test)]", "#[cfg(all(test,"].iter().filter_map(|it| code[at..].find(it)).min() {
        let from = at + from;
        at = item_end(code, from);
        items.push((from, at));
    }
    items
}

/// The end of the item that starts here: its `;`, or the brace that closes its body.
fn item_end(code: &str, from: usize) -> usize {
    let mut depth = 0_usize;
    for (at, byte) in code.bytes().enumerate().skip(from) {
        match byte {
            b'{' | b'[' | b'(' => depth += 1,
            b'}' | b']' | b')' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 && matches!(byte, b'}' | b';') {
            return at + 1;
        }
    }
    code.len()
}

#[cfg(test)]
mod tests;
