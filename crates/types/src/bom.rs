//! The byte order mark, which Windows tools write at the start of UTF-8 text.

/// The byte order mark.
pub const BOM: &str = "\u{feff}";

/// Returns text without the byte order marks at its start.
#[inline]
pub fn strip_bom(text: &str) -> &str {
    &text[text.len() - strip_bom_bytes(text.as_bytes()).len()..]
}

/// Like [`strip_bom`], for text that has not been validated yet.
#[inline]
pub fn strip_bom_bytes(mut text: &[u8]) -> &[u8] {
    // A tool that takes the mark for text writes a second one when it saves the file.
    while let Some(rest) = text.strip_prefix(BOM.as_bytes()) {
        text = rest;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_marks_at_the_start_are_stripped() {
        assert_eq!(strip_bom("\u{feff}\u{feff}a\u{feff}"), "a\u{feff}");
        assert_eq!(strip_bom_bytes(b"\xEF\xBBa"), b"\xEF\xBBa");
    }
}
