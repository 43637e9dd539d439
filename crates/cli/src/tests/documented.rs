//! Checks that every command and flag mentioned in the docs exists.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory as _};

use crate::commands::Cli;

/// Returns the files with this extension under the given folders of the repository.
pub(super) fn files(folders: &[&str], ending: &str) -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut folders: Vec<PathBuf> = folders.iter().map(|folder| root.join(folder)).collect();
    let mut files = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            match path.extension() {
                _ if path.is_dir() => folders.push(path),
                Some(end) if end == ending => files.push(path),
                _ => {}
            }
        }
    }
    files
}

/// Returns a page's `squall` command lines, from shell blocks and inline code.
fn shown(page: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    for (at, part) in page.split("```").enumerate() {
        if at % 2 == 1 {
            let part = part.strip_prefix("sh\n").unwrap_or_default();
            lines.extend(part.lines().map(str::trim_start).filter(|line| line.starts_with("squall ")));
        } else {
            lines.extend(part.split('`').skip(1).step_by(2).filter(|code| code.starts_with("squall ")));
        }
    }
    lines
}

/// Returns the first unknown command or flag of a command line.
fn unknown<'l>(root: &Command, line: &'l str) -> Option<&'l str> {
    let mut command = root;
    let mut words = line.split_whitespace().skip(1).map(|word| word.trim_matches(['[', ']', '(', ')', ',', ';']));
    while let Some(word) = words.next().filter(|word| !word.starts_with(['#', '|', '>', '&', '…'])) {
        if word == "--" {
            // The rest are the arguments of a program.
            break;
        } else if word.starts_with('-') {
            let (flag, has_value) = word.split_once('=').map_or((word, false), |(flag, _)| (flag, true));
            let arg = command.get_arguments().find(|arg| {
                arg.get_long().is_some_and(|long| flag == format!("--{long}"))
                    || arg.get_short().is_some_and(|short| flag == format!("-{short}"))
            });
            let Some(arg) = arg else { return Some(word) };
            if arg.get_action().takes_values() && !has_value {
                words.next();
            }
        } else if let Some(inner) = command.find_subcommand(word) {
            command = inner;
        } else if std::ptr::eq(command, root) && word.chars().all(|c| c.is_ascii_lowercase()) {
            return Some(word);
        }
    }
    None
}

/// Lists the unknown commands and flags in the files.
fn wrong(files: &[PathBuf]) -> String {
    let mut root = Cli::command();
    root.build();
    let mut wrong = String::new();
    for path in files {
        let text = fs::read_to_string(path).unwrap();
        for (what, line) in shown(&text).into_iter().filter_map(|line| Some((unknown(&root, line)?, line))) {
            wrong += &format!("{}: {what} in `{line}`\n", path.display());
        }
    }
    wrong
}

#[test]
fn the_docs_show_only_existing_commands_and_flags() {
    let mut pages = files(&["docs", "deploy"], "md");
    pages.push(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../README.md"));
    assert_eq!(wrong(&pages), "");
}

#[test]
fn unknown_commands_and_flags_are_detected() {
    let mut root = Cli::command();
    root.build();
    let found = |line| unknown(&root, line);
    assert_eq!([found("squall status -o json"), found("squall masters list | wc"), found("squall why x")], [None; 3]);
    assert_eq!(found("squall certs issue --valid-for 3d"), Some("--valid-for"));
    assert_eq!(found("squall stats"), Some("stats"));
}
