//! Redacts secrets from TOML, JSON (including JSON nested in strings), logs and PEM.
//!
//! Ambiguous values are redacted. Every removal is marked, so readers can tell that the text is incomplete.

/// What stands in a secret's place.
const GONE: &str = "REDACTED";

/// A key that has one of these in its name has a secret for a value.
const SECRET: [&str; 10] =
    ["password", "passwd", "passphrase", "secret", "token", "credential", "apikey", "api_key", "api-key", "private"];

/// The text without its secrets.
pub fn text(text: &str) -> String {
    values(&urls(&after(&after(&pem(text), "sqt_"), "Bearer ")))
}

/// The value of a setting without its secrets: none of it, if the setting's name says that it is one.
pub fn setting(name: &str, value: &str) -> String {
    if is_secret(name) { GONE.to_owned() } else { text(value) }
}

/// Whether a setting of this name has a secret for a value.
pub fn is_secret(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    SECRET.iter().any(|it| lower.contains(it))
}

/// Private keys in PEM.
fn pem(text: &str) -> String {
    let (mut kept, mut rest) = (String::new(), text);
    while let Some(at) = rest.find("PRIVATE KEY-----") {
        let begins = rest[..at].rfind("-----BEGIN").unwrap_or(at);
        let after = &rest[at + "PRIVATE KEY-----".len()..];
        let ends = after.find("PRIVATE KEY-----").map_or(after.len(), |end| end + "PRIVATE KEY-----".len());
        kept.push_str(&rest[..begins]);
        kept.push_str(GONE);
        rest = &after[ends..];
    }
    kept + rest
}

/// What follows a word that only secrets follow, as long as it is one word.
fn after(text: &str, word: &str) -> String {
    let (mut kept, mut rest) = (String::new(), text);
    while let Some(at) = rest.find(word) {
        kept.push_str(&rest[..at + word.len()]);
        rest = &rest[at + word.len()..];
        let length = rest.find(|it: char| !is_of_a_secret(it)).unwrap_or(rest.len());
        if length > 0 {
            kept.push_str(GONE);
        }
        rest = &rest[length..];
    }
    kept + rest
}

const fn is_of_a_secret(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-' | '.' | '~' | '+' | '/' | '=')
}

/// Passwords in addresses, as in `amqp://user:password@host`.
fn urls(text: &str) -> String {
    let (mut kept, mut rest) = (String::new(), text);
    while let Some(at) = rest.find("://") {
        let (before, address) = rest.split_at(at + 3);
        kept.push_str(before);
        let end = address.find(|it: char| it.is_whitespace() || "/\"'\\,<>?#".contains(it)).unwrap_or(address.len());
        let authority = &address[..end];
        match authority.rsplit_once('@') {
            Some((user, host)) => {
                let user = user.split_once(':').map_or(user, |(user, _)| user);
                kept.push_str(&format!("{user}:{GONE}@{host}"));
            }
            None => kept.push_str(authority),
        }
        rest = &address[end..];
    }
    kept + rest
}

/// Values of keys that say that they are secret.
fn values(text: &str) -> String {
    let is_name = |it: char| it.is_ascii_alphanumeric() || matches!(it, '_' | '-' | '.');
    let (mut kept, mut rest) = (String::new(), text);
    while let Some(start) = rest.find(is_name) {
        let length = rest[start..].find(|it| !is_name(it)).unwrap_or(rest.len() - start);
        let (name, after) = (&rest[start..start + length], &rest[start + length..]);
        kept.push_str(&rest[..start + length]);
        rest = after;
        if !is_secret(name) {
            continue;
        }
        // What may stand between a key and its value: quotes, escaped ones too, and blanks.
        let between = after.find(|it: char| !it.is_whitespace() && !"\\\"'".contains(it)).unwrap_or(after.len());
        let Some(value) = after[between..].strip_prefix([':', '=']) else { continue };
        let value = value.trim_start_matches([' ', '\t', '>']);
        let given = value_length(value);
        if given == 0 {
            continue;
        }
        kept.push_str(&after[..after.len() - value.len()]);
        let quotes = opening(value);
        kept.push_str(&format!("{quotes}{GONE}{quotes}"));
        rest = &value[given..];
    }
    kept + rest
}

/// The quote that a value opens with, with what escapes it; empty if there is none.
fn opening(value: &str) -> &str {
    let escapes = value.len() - value.trim_start_matches('\\').len();
    match value[escapes..].chars().next() {
        Some('"' | '\'') => &value[..=escapes],
        _ => "",
    }
}

/// How long a value is, quotes or brackets included.
fn value_length(value: &str) -> usize {
    let quotes = opening(value);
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
    value.find(|it: char| it.is_whitespace() || ",;&}])\"'\\".contains(it)).unwrap_or(value.len())
}

/// Up to the same quote again that isn't escaped any deeper.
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
    fn what_is_no_secret_stays_as_it_is() {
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
    fn what_stands_beside_a_secret_is_kept() {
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
    fn settings_are_known_by_their_names_and_by_what_they_hold() {
        assert_eq!(setting("db.password", "hunter2"), "REDACTED");
        assert_eq!(setting("sink.url", "amqp://me:x@host/q"), "amqp://me:REDACTED@host/q");
        assert_eq!(setting("rate", "5"), "5");
    }

    proptest! {
        #[test]
        fn no_secret_comes_through_in_whatever_form(secret in "[A-Z0-9]{12,40}", form in 0_usize..12) {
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
            prop_assert!(!kept.contains(&secret) && kept.contains(GONE), "{kept}");
        }

        #[test]
        fn any_text_can_be_looked_through(text in "\\PC{0,80}") {
            let _ = super::text(&text);
            let _ = super::text(&format!("token{text}"));
        }
    }
}
