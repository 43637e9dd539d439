//! Recognizes the names of settings that hold secrets.

/// A name that contains one of these is secret.
const FRAGMENTS: [&str; 12] = [
    "passw",
    "passphrase",
    "passcode",
    "pwd",
    "secret",
    "token",
    "credential",
    "private",
    "authorization",
    "cookie",
    "jaas",
    "webhook",
];

/// A name is secret if one of these is a whole word of it.
const WORDS: [&str; 15] = [
    "pw",
    "pass",
    "pin",
    "auth",
    "cred",
    "creds",
    "bearer",
    "jwt",
    "sas",
    "sig",
    "signature",
    "salt",
    "hmac",
    "psk",
    "dsn",
];

/// A name that contains the word `key` is secret, unless `key` is its first word or follows one of these words.
const PUBLIC_KEYS: [&str; 9] =
    ["partition", "primary", "sort", "routing", "group", "message", "record", "public", "by"];

/// Returns `true` if a setting with this name probably holds a secret.
pub fn is_secret(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let words = words(name);
    (0..words.len()).any(|index| is_secret_key(&words, index))
        || ["apikey", "api_key", "api-key"].iter().chain(&FRAGMENTS).any(|it| lower.contains(it))
        || words.iter().any(|word| WORDS.contains(&word.as_str()))
}

/// Returns `true` if the word at `index` names a key that is secret, as opposed to one that identifies rows.
fn is_secret_key(words: &[String], index: usize) -> bool {
    let word = |index: Option<usize>| words.get(index?).map(String::as_str);
    match (word(index.checked_sub(1)), words[index].as_str(), word(Some(index + 1))) {
        (_, "key", Some("pem" | "data" | "base64" | "hex")) => true,
        (_, "key", Some("group" | "groups")) => false,
        (before, "key" | "keys", _) => before.is_some_and(|before| !PUBLIC_KEYS.contains(&before)),
        (_, other, _) => other.ends_with("key"),
    }
}

/// Splits a name at punctuation and before the capitals of camel case, and converts it to lower case.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut after_lower = false;
    for letter in name.chars() {
        if after_lower && letter.is_ascii_uppercase() {
            spaced.push(' ');
        }
        after_lower = letter.is_ascii_lowercase();
        spaced.push(if letter.is_ascii_alphanumeric() { letter.to_ascii_lowercase() } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}
