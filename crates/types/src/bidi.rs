//! Neutralizes the Unicode controls that change the direction of the text after them.

use std::borrow::Cow;

/// Returns `true` for a bidirectional embedding, override or isolate, and for the characters that end one.
pub fn is_bidi_control(letter: char) -> bool {
    matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Writes each [bidirectional control](is_bidi_control) as an escape such as `\u202e`. JSON keeps its meaning.
pub fn escape_bidi(text: &str) -> Cow<'_, str> {
    if text.is_ascii() || !text.contains(is_bidi_control) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_bidi_control(letter) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(letter)));
        } else {
            escaped.push(letter);
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_are_escaped_and_right_to_left_text_is_kept() {
        assert_eq!(escape_bidi("a\u{202e}b\u{2067}שלום\u{200f}"), "a\\u202eb\\u2067שלום\u{200f}");
    }
}
