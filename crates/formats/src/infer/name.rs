//! Makes field names from column names and JSON paths.

use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

use crate::Fields;

/// The number of characters of a path that its field name is made from.
const MAX_NAME: usize = 64;

/// Makes a lower-case ASCII name, not yet in `taken`, that SQL accepts without quotes.
pub(super) fn identifier(path: &str, taken: &Fields) -> String {
    let (mut name, mut previous) = (String::new(), '_');
    for c in path.nfc().filter(|&c| !is_combining_mark(c)).take(MAX_NAME) {
        let starts_word = !previous.is_alphanumeric() || (previous.is_lowercase() && c.is_uppercase());
        let letters: String = c.to_lowercase().map(to_ascii).collect();
        name.extend((starts_word && !name.is_empty() && !letters.is_empty()).then_some('_'));
        name += &letters;
        previous = c;
    }
    if !name.starts_with(char::is_alphabetic) {
        name = format!("field_{name}").trim_end_matches('_').to_owned();
    }
    let numbered = (2..).map(|number| format!("{name}_{number}"));
    let mut names = std::iter::once(name.clone()).chain(numbered);
    names.find(|name| taken.iter().all(|(other, _)| other != name)).unwrap_or_default()
}

/// Spells a lower-case letter or a digit in ASCII. Returns an empty string for other characters and scripts.
fn to_ascii(c: char) -> String {
    let spelled = match c {
        'ä' | 'æ' => "ae",
        'ö' | 'ø' | 'œ' => "oe",
        'ü' => "ue",
        'ß' => "ss",
        'þ' => "th",
        'ð' | 'đ' => "d",
        'ł' => "l",
        'ı' => "i",
        _ => return std::iter::once(c).nfd().filter(char::is_ascii_alphanumeric).collect(),
    };
    spelled.to_owned()
}
