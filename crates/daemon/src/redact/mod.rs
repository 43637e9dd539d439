//! Redacts secrets from TOML, JSON (including JSON nested in strings), logs and PEM.
//!
//! Ambiguous values are redacted. Every removal is marked, so readers can tell that the text is incomplete.

mod names;
mod settings;

use names::is_secret;
pub use settings::Redaction;

/// The text that replaces a secret.
const REDACTED: &str = "REDACTED";

/// Returns `text` without the secrets that it can recognize.
pub fn text(text: &str) -> String {
    values(&map_words(&after_prefix(&after_prefix(&pem(text), "sqt_"), "Bearer "), credentials))
}

/// Redacts PEM private keys.
fn pem(text: &str) -> String {
    let (mut kept, mut rest) = (String::new(), text);
    while let Some(at) = rest.find("PRIVATE KEY-----") {
        let begins = rest[..at].rfind("-----BEGIN").unwrap_or(at);
        let after = &rest[at + "PRIVATE KEY-----".len()..];
        let ends = after.find("PRIVATE KEY-----").map_or(after.len(), |end| end + "PRIVATE KEY-----".len());
        kept.push_str(&rest[..begins]);
        kept.push_str(REDACTED);
        rest = &after[ends..];
    }
    kept + rest
}

/// Redacts the token that follows each occurrence of a prefix.
fn after_prefix(text: &str, word: &str) -> String {
    let (mut kept, mut rest) = (String::new(), text);
    while let Some(at) = rest.find(word) {
        kept.push_str(&rest[..at + word.len()]);
        rest = &rest[at + word.len()..];
        let length = rest.find(|it: char| !is_token_char(it)).unwrap_or(rest.len());
        if length > 0 {
            kept.push_str(REDACTED);
        }
        rest = &rest[length..];
    }
    kept + rest
}

const fn is_token_char(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-' | '.' | '~' | '+' | '/' | '=')
}

/// Applies `change` to each run of characters between white space, quotes and backslashes.
fn map_words(text: &str, change: impl Fn(&str) -> String) -> String {
    let is_separator = |it: char| it.is_whitespace() || "\"\\".contains(it);
    let piece = |piece: &str| {
        let word = piece.trim_end_matches(is_separator);
        change(word) + &piece[word.len()..]
    };
    text.split_inclusive(is_separator).map(piece).collect()
}

/// Redacts the credentials in `amqp://user:password@host`, `nats://token@host` and `user:password@tcp(host)`.
fn credentials(word: &str) -> String {
    let part = |(index, part): (usize, &str)| {
        // Passwords are often not escaped, so everything up to the last `@` counts.
        let Some((login, host)) = part.rsplit_once('@') else { return part.to_owned() };
        match login.split_once(':') {
            Some((user, password)) if !password.is_empty() => format!("{user}:{REDACTED}@{host}"),
            _ if index > 0 => format!("{REDACTED}@{host}"),
            _ => part.to_owned(),
        }
    };
    word.split("://").enumerate().map(part).collect::<Vec<_>>().join("://")
}

/// Redacts the values of keys whose names suggest a secret.
fn values(text: &str) -> String {
    let is_name = |it: char| it.is_ascii_alphanumeric() || matches!(it, '_' | '-' | '.');
    let (mut kept, mut rest) = (String::new(), text);
    while let Some(start) = rest.find(is_name) {
        let length = rest[start..].find(|it| !is_name(it)).unwrap_or(rest.len() - start);
        let (name, after) = (&rest[start..start + length], &rest[start + length..]);
        let is_in_query = rest[..start].ends_with(['?', '&']);
        kept.push_str(&rest[..start + length]);
        rest = after;
        if !(is_secret(name) || is_in_query && ["key", "code"].contains(&name)) {
            continue;
        }
        // Skip white space and quotes, escaped or not, between the key and its value.
        let between = after.find(|it: char| !it.is_whitespace() && !"\\\"'".contains(it)).unwrap_or(after.len());
        let of_flag = || after.strip_prefix(' ').filter(|value| name.starts_with("--") && !value.starts_with('-'));
        let Some(value) = after[between..].strip_prefix([':', '=']).or_else(of_flag) else { continue };
        let value = value.trim_start_matches([' ', '\t', '>']);
        let given = value_length(value);
        if given == 0 {
            continue;
        }
        kept.push_str(&after[..after.len() - value.len()]);
        let quotes = opening_quote(value);
        kept.push_str(&format!("{quotes}{REDACTED}{quotes}"));
        rest = &value[given..];
    }
    kept + rest
}

/// Returns a value's opening quote with its escapes, or an empty string if it has none.
fn opening_quote(value: &str) -> &str {
    if value.starts_with("\"\"\"") || value.starts_with("'''") {
        return &value[..3];
    }
    let escapes = value.len() - value.trim_start_matches('\\').len();
    match value[escapes..].chars().next() {
        Some('"' | '\'') => &value[..=escapes],
        _ => "",
    }
}

/// Returns the length of a value, including quotes or brackets.
fn value_length(value: &str) -> usize {
    let quotes = opening_quote(value);
    if !quotes.is_empty() {
        return quoted_length(value, quotes);
    }
    if value.starts_with(['{', '[']) {
        let mut depth = 0_usize;
        for (at, letter) in value.char_indices() {
            match letter {
                '{' | '[' => depth += 1,
                '}' | ']' => depth -= 1,
                _ => {}
            }
            if depth == 0 {
                return at + letter.len_utf8();
            }
        }
        return value.len();
    }
    // A value in a connection string, such as `Pwd=a b;`, runs up to the semicolon.
    if let Some((end, ';')) = value.char_indices().take(512).find(|(_, it)| ";\n\"".contains(*it)) {
        return end;
    }
    let scheme = ["Basic ", "Bearer ", "Token "].iter().find(|it| value.starts_with(**it)).map_or(0, |it| it.len());
    let end = value[scheme..].find(|it: char| it.is_whitespace() || ",;&}])\"'\\".contains(it));
    end.map_or(value.len(), |end| scheme + end)
}

/// Returns the length up to and including the closing quote at the same level of escaping.
fn quoted_length(value: &str, quotes: &str) -> usize {
    let mut at = quotes.len();
    while let Some(next) = value[at..].find(quotes) {
        let end = at + next;
        if !value[..end].ends_with('\\') {
            return end + quotes.len();
        }
        at = end + quotes.len();
    }
    value.len()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn text_without_secrets_is_unchanged() {
        for text in [
            "",
            "listen = \"127.0.0.1:1\"\n[tls]\nkey = \"/etc/squall/key.pem\"\ncert = \"/etc/squall/cert.pem\"\n",
            "{\"topology\": \"word-count\", \"executors\": 3, \"secretary\": null",
            "http://host:80/path?x=1 and a@b",
            "the token was refused",
        ] {
            let kept = super::text(text);
            assert_eq!(kept.replace("REDACTED", "null"), text);
        }
    }

    #[test]
    fn text_around_a_secret_is_kept() {
        assert_eq!(super::text("a = 1\npassword = \"x y\"\nb = 2"), "a = 1\npassword = \"REDACTED\"\nb = 2");
        assert_eq!(super::text("{\"token\":7,\"b\":2}"), "{\"token\":REDACTED,\"b\":2}");
        assert_eq!(
            super::text("{\"d\":\"{\\\"db.password\\\":\\\"x\\\",\\\"b\\\":2}\"}"),
            "{\"d\":\"{\\\"db.password\\\":\\\"REDACTED\\\",\\\"b\\\":2}\"}"
        );
        assert_eq!(super::text("secrets: [\"x\", \"y\"], b"), "secrets: REDACTED, b");
        assert_eq!(super::text("amqp://me:x@host/q"), "amqp://me:REDACTED@host/q");
        assert_eq!(
            super::text("p -----BEGIN EC PRIVATE KEY-----\nx\n-----END EC PRIVATE KEY-----\nq"),
            "p REDACTED\nq"
        );
    }

    #[test]
    fn settings_are_redacted_by_name_and_by_content() {
        let setting = |name, value| Redaction::LikelySecrets.setting(name, value);
        assert_eq!(setting("db.password", "hunter2"), "REDACTED");
        assert_eq!(setting("sink.url", "amqp://me:x@host/q"), "amqp://me:REDACTED@host/q");
        assert_eq!(setting("rate", "5"), "5");
    }

    proptest! {
        #[test]
        fn secrets_are_redacted_in_every_form(secret in "[A-Z0-9]{12,40}", form in 0_usize..12) {
            let text = [
                format!("password = \"{secret}\""),
                format!("SQUALL_TOKEN={secret} squall status"),
                format!("authorization: Bearer {secret}"),
                format!("sqt_{secret}"),
                format!("{{\"config\": {{\"db.password\": \"a\\\"{secret}\"}}}}"),
                format!("{{\"d\": \"{{\\\"clientSecret\\\": \\\"{secret}\\\"}}\"}}"),
                format!("postgres://user:{secret}@db.example.org:5432/x"),
                format!("-----BEGIN PRIVATE KEY-----\n{secret}\n-----END PRIVATE KEY-----"),
                format!("-----BEGIN RSA PRIVATE KEY-----\n{secret}"),
                format!("credentials: {{ user: x, pass: {secret} }}"),
                format!("'api-key' => '{secret}'"),
                format!("aws_secret_access_key={secret}&x=1"),
            ];
            let kept = super::text(&text[form]);
            prop_assert!(!kept.contains(&secret) && kept.contains(REDACTED), "{kept}");
        }

        #[test]
        fn redacting_arbitrary_text_never_panics(text in "\\PC{0,80}") {
            let _ = super::text(&text);
            let _ = super::text(&format!("token{text}"));
            let _ = Redaction::LikelySecrets.setting("url", &format!("a://{text}@b?pwd={text}"));
        }
    }
}
