//! Compares names without regard to case.

/// Returns `true` if two names differ only in case, in any script.
pub fn eq_ignore_case(a: &str, b: &str) -> bool {
    // Going through upper case also unites the two lower-case forms of the Greek sigma.
    let is_same = |(a, b): (char, char)| {
        a.to_lowercase().next() == b.to_lowercase().next() || a.to_uppercase().eq(b.to_uppercase())
    };

    a.chars().zip(b.chars()).all(is_same) && a.chars().count() == b.chars().count()
}
