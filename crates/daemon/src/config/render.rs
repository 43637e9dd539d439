//! Generates `config/ROLE.toml` and the reference in `docs/configuration.md` from the settings table.

use std::fmt::Write as _;

use super::settings::{Configured, Setting};

const WIDTH: usize = 110;

const SAMPLE: &str = "\
All values are defaults; commented-out settings are unset by default.
# Environment variables (SQUALL_…) override this file, and flags override both.
# Validate a file with `squall config check FILE`. Print each value and its source with
# `squall config show --effective`. Write durations as \"500ms\", \"3s\" or \"2m\", and sizes as \"64KiB\" or \"8MiB\".
";

const TABLE: &str = "\
| Setting | Default | Description |
|---|---|---|
";

/// Renders `config/ROLE.toml`, which lists every setting with its default and description.
pub fn sample<C: Configured>() -> String {
    let mut text = format!("# Squall {} configuration. {SAMPLE}", C::ROLE);
    let mut table = "";
    for setting in C::settings() {
        let (inside, name) = setting.key.split_once('.').unwrap_or(("", setting.key));
        if inside != table {
            push(&mut text, format_args!("\n[{inside}]"));
            table = inside;
        }
        text.push('\n');
        comment(&mut text, setting.help);
        match (default(setting), setting.example) {
            (Some(value), _) => push(&mut text, format_args!("{name} = {value}\n")),
            (None, example) => push(&mut text, format_args!("# {name} = {}\n", example.unwrap_or("\"\""))),
        }
    }
    text
}

/// Renders the role's section of `docs/configuration.md`, including its heading.
pub fn section<C: Configured>() -> String {
    let mut text = format!("## Settings of a {}\n\n{TABLE}", C::ROLE);
    for setting in C::settings() {
        let default = default(setting).map_or_else(|| "unset".to_owned(), |value| format!("`{value}`"));
        let choices = if setting.kind.starts_with('`') { format!(" One of {}.", setting.kind) } else { String::new() };
        push(&mut text, format_args!("| `{}` | {default} | {}{choices} |\n", setting.key, setting.help));
    }
    text
}

/// Returns a setting's default, or `None` if it is unset or depends on the machine.
fn default<C: Configured>(setting: &Setting<C>) -> Option<String> {
    (setting.show)(&C::defaults(std::path::PathBuf::new())).filter(|value| value != "\"\"")
}

fn comment(text: &mut String, words: &str) {
    let mut length = 0;
    for word in words.split(' ') {
        if length > 0 && length + 1 + word.len() > WIDTH {
            text.push('\n');
            length = 0;
        }
        text.push_str(if length == 0 { "# " } else { " " });
        text.push_str(word);
        length += 1 + word.len();
    }
    text.push('\n');
}

fn push(text: &mut String, what: std::fmt::Arguments<'_>) {
    text.write_fmt(what).expect("a string takes all text");
}
