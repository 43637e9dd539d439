//! Writes values as TOML, with keys in their original order.

use std::fmt::Write as _;

use super::Item;

/// Returns a key, quoted if necessary.
pub(crate) fn key(key: &str) -> String {
    let is_bare = !key.is_empty() && key.chars().all(|it| it.is_ascii_alphanumeric() || matches!(it, '_' | '-'));
    if is_bare { key.to_owned() } else { string(key) }
}

/// Returns a basic string on one line.
pub(crate) fn string(text: &str) -> String {
    let mut quoted = String::from('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => quoted.extend(['\\', letter]),
            '\n' => quoted.push_str("\\n"),
            _ if letter.is_control() => {
                write!(quoted, "\\u{:04X}", u32::from(letter)).expect("writing to a string cannot fail");
            }
            _ => quoted.push(letter),
        }
    }
    quoted + "\""
}

/// Returns a multi-line basic string, in which only necessary escapes appear.
pub(crate) fn multiline(text: &str) -> String {
    let mut quoted = String::from("\"\"\"\n");
    for letter in text.chars() {
        match letter {
            '"' if !quoted.ends_with('"') => quoted.push(letter),
            '\n' | '\t' => quoted.push(letter),
            _ => {
                let escaped = string(letter.encode_utf8(&mut [0; 4]));
                quoted.push_str(&escaped[1..escaped.len() - 1]);
            }
        }
    }
    quoted + "\"\"\""
}

/// Escapes text so that parameter substitution leaves it unchanged.
pub(crate) fn escape_placeholders(text: &str) -> String {
    text.replace("${", "$${")
}

/// Returns a value on one line.
pub(crate) fn inline(item: &Item) -> String {
    match item {
        Item::Bool(value) => value.to_string(),
        Item::Int(value) => value.to_string(),
        Item::Float(value) => format!("{value:?}").to_lowercase(),
        Item::Text(text) => string(text),
        Item::Datetime(text) => text.clone(),
        Item::Array(nodes) => format!("[{}]", nodes.iter().map(|it| inline(&it.item)).collect::<Vec<_>>().join(", ")),
        Item::Table(entries) => {
            let entries = entries.iter().map(|entry| format!("{} = {}", key(&entry.key), inline(&entry.node.item)));
            format!("{{ {} }}", entries.collect::<Vec<_>>().join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::params::Params;
    use super::*;
    use crate::problem::Problems;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_text_survives_writing_parsing_and_substitution(
            name in "(?s).{0,6}",
            text in "(?s)([${}\"\\\\]|.){0,12}",
        ) {
            let escaped = escape_placeholders(&text);
            let file = format!("a = {{ {} = {} }}\nb = {}", key(&name), string(&escaped), multiline(&escaped));
            let mut problems = Problems::default();
            let mut root = super::super::parse(&file, &mut problems).unwrap();
            Params::default().substitute(&mut root, &mut problems);
            prop_assert!(problems.is_empty());
            prop_assert_eq!(root.get("a").unwrap().get(&name).unwrap().as_text(), Some(text.as_str()));
            prop_assert_eq!(root.get("b").unwrap().as_text(), Some(text.as_str()));
        }
    }
}
