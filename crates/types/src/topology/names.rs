//! Validates the names of topologies, components, streams and fields.

use std::fmt;

const LONGEST: usize = 128;
const RESERVED: &str = "__";

/// The kind of thing that a name identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Named {
    /// A topology.
    Topology,
    /// A spout or a bolt.
    Component,
    /// An output stream.
    Stream,
    /// A field of a stream.
    Field,
}

impl Named {
    /// Describes valid names, for messages.
    pub(super) fn rule(self) -> &'static str {
        match self {
            Self::Field => "a field name has 1 to 128 bytes, no control characters, and no space at either end",
            _ => "a name has 1 to 128 ASCII letters, digits, '_', '-' or '.', and starts with a letter, a digit or '_'",
        }
    }

    /// Returns `true` if `name` is valid for this kind of thing.
    pub(super) fn accepts(self, name: &str) -> bool {
        match self {
            Self::Field => {
                (1..=LONGEST).contains(&name.len()) && name.trim() == name && !name.contains(char::is_control)
            }
            _ => is_legal(name),
        }
    }
}

impl fmt::Display for Named {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Topology => "topology name",
            Self::Component => "component id",
            Self::Stream => "stream id",
            Self::Field => "field name",
        })
    }
}

/// Returns `true` if `name` is valid. A valid name is safe in a URL, a file name and a metric label.
fn is_legal(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
    name.len() <= LONGEST && !name.starts_with(['-', '.']) && !name.is_empty() && name.bytes().all(inner)
}

/// Returns `true` if `name` is reserved for Squall's own components and streams. Field names are never reserved.
pub(super) fn is_reserved(what: Named, name: &str) -> bool {
    what != Named::Field && name.starts_with(RESERVED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_storm_topologies_are_legal() {
        for name in ["default", "split-2", "word_count", "v1.2", "_private", "9lives", "A"] {
            assert!(is_legal(name), "{name}");
        }
        assert!(is_legal(&"a".repeat(128)));
    }

    #[test]
    fn names_that_would_need_quoting_are_illegal() {
        for name in ["", " ", "a b", "a/b", "-a", ".", "..", ".a", "a\n", "é", "a:b", "a\"b", "\0"] {
            assert!(!is_legal(name), "{name:?}");
        }
        assert!(!is_legal(&"a".repeat(129)));
    }

    #[test]
    fn a_field_name_can_be_a_heading() {
        assert!(["Total sales ($)", "größe"].iter().all(|name| Named::Field.accepts(name) && !is_legal(name)));
        assert!(!["", " a", "a\tb"].iter().any(|name| Named::Field.accepts(name)));
    }

    #[test]
    fn two_underscores_are_reserved_but_not_in_fields() {
        assert!(is_reserved(Named::Topology, "__squall"));
        assert!(is_reserved(Named::Component, "__system"));
        assert!(is_reserved(Named::Stream, "__tick"));
        assert!(!is_reserved(Named::Stream, "_tick"));
        assert!(!is_reserved(Named::Field, "__key"));
    }
}
