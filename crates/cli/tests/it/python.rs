//! The Python tutorial and examples, and the choice of an interpreter.

use std::path::Path;
use std::process::Command;

use squall_test_servers::with_uv;

use crate::pipeline::Folder;

const PAGE: &str = include_str!("../../../../docs/python.md");

/// Returns a folder with the files of the tutorial. `header` goes at the top of the script.
fn tutorial(header: &str) -> Folder {
    let block = |language: &str| PAGE.split(&format!("```{language}\n")).nth(1).unwrap().split("```").next().unwrap();
    let script = format!("{header}{}", block("python"));
    Folder::with(&[("visits.py", &script), ("visits.toml", block("toml")), ("signal.py", "not Python")])
}

/// Runs a command, and returns its output if it fails.
fn failure(command: &mut Command) -> Option<String> {
    let output = command.output().unwrap();
    (!output.status.success()).then(|| String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn the_tutorial_works_and_check_needs_no_python() {
    let (folder, path) = (tutorial(""), std::env::var_os("PATH").unwrap());
    assert_eq!(failure(folder.command("check visits.toml").env("PATH", "/nowhere")), None);
    assert_eq!(failure(folder.command("test visits.toml").env("PATH", path)), None);
    let missing = failure(folder.command("run visits.toml").env("PATH", "/nowhere")).unwrap();
    assert!(missing.contains("cannot run python3") && missing.contains("SQUALL_PYTHON"), "{missing}");
}

#[test]
fn dependencies_need_uv_unless_an_interpreter_is_named() {
    let folder = tutorial("# /// script\n# dependencies = ['not a requirement']\n# ///\n");
    let missing = failure(folder.command("run visits.toml").env("PATH", "/nowhere")).unwrap();
    assert!(missing.contains("`uv` cannot be run"), "{missing}");
    let invalid = failure(with_uv(&mut folder.command("run visits.toml"))).unwrap();
    assert!(invalid.contains("uv cannot install") && invalid.contains("not a requirement"), "{invalid}");
    assert_eq!(failure(with_uv(&mut folder.command("test visits.toml")).env("SQUALL_PYTHON", "python3")), None);
}

#[test]
fn the_examples_pass_their_tests() {
    // uv keeps an environment for each path of a script, so the folder stays the same.
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("python-examples");
    std::fs::create_dir_all(&folder).unwrap();
    for name in ["card_fraud.py", "card-fraud.toml", "word_count.py", "word-count.toml"] {
        let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/python");
        std::fs::copy(examples.join(name), folder.join(name)).unwrap();
    }
    let squall = env!("CARGO_BIN_EXE_squall");
    for line in
        [["uv", "run", "card_fraud.py"], [squall, "test", "card-fraud.toml"], [squall, "test", "word-count.toml"]]
    {
        assert_eq!(failure(with_uv(Command::new(line[0]).args(&line[1..]).current_dir(&folder))), None);
    }
}
