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

/// A name that ends with `key` is secret unless one of these words comes before it.
const PUBLIC_KEYS: [&str; 9] =
    ["partition", "primary", "sort", "routing", "group", "message", "record", "public", "by"];

/// Returns `true` if a setting with this name probably holds a secret.
pub fn is_secret(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let words = words(name);
    let is_key = match words.as_slice() {
        [.., before, last] if last == "key" || last == "keys" => !PUBLIC_KEYS.contains(&before.as_str()),
        [.., key, format] if key == "key" => ["pem", "data", "base64", "hex"].contains(&format.as_str()),
        [.., last] => last.ends_with("key") && last != "key",
        [] => false,
    };
    is_key
        || ["apikey", "api_key", "api-key"].iter().chain(&FRAGMENTS).any(|it| lower.contains(it))
        || words.iter().any(|word| WORDS.contains(&word.as_str()))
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
