//! Describes the meaning of a bolt's keyed state, so that an update can compare it field by field.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Component;

/// The setting that holds a bolt's [`StateLayout`].
pub const STATE_LAYOUT_SETTING: &str = "squall.state_layout";

/// The meaning of a bolt's keyed state. Descriptions and checkpoints store it as JSON, so its names never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateLayout {
    /// The operator that keeps the state, such as `aggregate`.
    pub operator: String,
    /// The format of the operator's tables, from 1. An operator also reads its earlier formats.
    pub format: u32,
    /// The revision of the planner's rules, from 1.
    pub revision: u32,
    /// The properties that an update must keep, by name.
    pub fields: BTreeMap<String, LayoutValue>,
    /// The aggregates or columns that the state holds, in their stored order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parts: Vec<LayoutPart>,
    /// The operator's description of the result that a key's state stands for. It serves only to show that state, so
    /// an update may change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<serde_json::Value>,
}

/// The value of a field of a [`StateLayout`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum LayoutValue {
    /// A text that users can read, such as an expression.
    Text(String),
    /// A length of time in microseconds, which may be negative.
    Micros(i64),
    /// A text that is only compared, such as a hash.
    Opaque(String),
}

/// An aggregate or a column in a [`StateLayout`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutPart {
    /// The text that identifies the part.
    pub id: String,
    /// The part as the query writes it.
    pub label: String,
    /// Stored parts of one kind are told apart by their order, so a new part must follow the old ones of its kind.
    pub kind: String,
    /// Whether the part can start empty in existing state.
    pub can_be_added: bool,
}

/// The reason why a bolt cannot take over stored state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum LayoutMismatch {
    /// The bolt computes something else. The text names the first difference.
    #[error("its query or settings changed, so its state has another meaning: {0}")]
    Changed(String),
    /// A later release has written the state.
    #[error("a later release of Squall has written its state")]
    Newer,
}

impl StateLayout {
    /// Creates a layout without fields or parts.
    pub fn new(operator: &str, format: u32, revision: u32) -> Self {
        Self {
            operator: operator.to_owned(),
            format,
            revision,
            fields: BTreeMap::new(),
            parts: Vec::new(),
            result: None,
        }
    }

    /// Sets a field.
    #[must_use]
    pub fn with(mut self, name: &str, value: LayoutValue) -> Self {
        self.fields.insert(name.to_owned(), value);
        self
    }

    /// Returns the labels of the parts that state with the layout `old` lacks.
    ///
    /// # Errors
    /// Fails if that state has another meaning, and names the first difference.
    pub fn additions_since(&self, old: &Self) -> Result<Vec<&str>, LayoutMismatch> {
        if old.operator != self.operator {
            let difference = format!("the operator was `{}`, and is now `{}`", old.operator, self.operator);
            return Err(LayoutMismatch::Changed(difference));
        }
        if old.format > self.format || old.revision > self.revision {
            return Err(LayoutMismatch::Newer);
        }

        let names: BTreeSet<&String> = old.fields.keys().chain(self.fields.keys()).collect();
        let mut differences: Vec<_> = names.into_iter().filter_map(|name| self.difference(old, name)).collect();
        // An opaque field often changes along with a readable one, which explains more.
        differences.sort_by_key(|difference| difference.is_opaque);
        if let Some(difference) = differences.into_iter().next() {
            return Err(LayoutMismatch::Changed(difference.text));
        }

        self.added_parts(old).map_err(LayoutMismatch::Changed)
    }

    fn difference(&self, old: &Self, name: &str) -> Option<Difference> {
        let before = old.fields.get(name);
        let after = self.fields.get(name);
        if before == after {
            return None;
        }

        let is_opaque = before.into_iter().chain(after).any(|value| matches!(value, LayoutValue::Opaque(_)));
        let show = |value: Option<&LayoutValue>| value.map_or_else(|| "none".to_owned(), ToString::to_string);
        let text = if is_opaque {
            format!("the {name} changed")
        } else {
            format!("the {name} changed from {} to {}", show(before), show(after))
        };

        Some(Difference { text, is_opaque })
    }

    fn added_parts(&self, old: &Self) -> Result<Vec<&str>, String> {
        if let Some(removed) = old.parts.iter().find(|part| self.parts.iter().all(|own| own.id != part.id)) {
            return Err(format!("`{}` was removed", removed.label));
        }

        let mut stored = old.parts.iter().peekable();
        let mut added: Vec<&LayoutPart> = Vec::new();
        for part in &self.parts {
            if stored.next_if(|it| it.id == part.id).is_none() {
                added.push(part);
            } else if let Some(new) = added.iter().find(|new| new.kind == part.kind) {
                return Err(format!("`{}` must come after `{}`", new.label, part.label));
            }
        }

        if let Some(moved) = stored.next() {
            return Err(format!("`{}` has moved", moved.label));
        }
        if let Some(part) = added.iter().find(|part| !part.can_be_added) {
            return Err(format!("`{}` would need the earlier rows", part.label));
        }

        Ok(added.into_iter().map(|part| part.label.as_str()).collect())
    }
}

struct Difference {
    text: String,
    is_opaque: bool,
}

impl fmt::Display for LayoutValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) if text.is_empty() => f.write_str("none"),
            Self::Text(text) | Self::Opaque(text) => write!(f, "`{text}`"),
            Self::Micros(micros) => {
                let sign = if *micros < 0 { "-" } else { "" };
                write!(f, "{sign}{}", crate::duration::format(Duration::from_micros(micros.unsigned_abs())))
            }
        }
    }
}

impl Component {
    /// Returns the layout of the component's keyed state, if it describes one.
    pub fn state_layout(&self) -> Option<StateLayout> {
        super::settings::STATE_LAYOUT.get(&self.config)
    }

    /// Compares the component with stored state that has the version `written`, and possibly a layout.
    ///
    /// Returns a list of the parts that the state lacks, which may be empty. Returns `None` if only the component's
    /// [range of versions](super::StateFormat) can decide.
    ///
    /// # Errors
    /// Fails if both have a layout, and the state has another meaning.
    pub fn takes_over(&self, written: u32, layout: Option<&StateLayout>) -> Result<Option<String>, LayoutMismatch> {
        if super::settings::SAME_STATE.get(&self.config) == Some(written) {
            return Ok(Some(String::new()));
        }

        match layout.zip(self.state_layout()) {
            Some((old, new)) => Ok(Some(new.additions_since(old)?.join(", "))),
            None => Ok(self.additions_since(written).map(str::to_owned)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a layout whose parts are written as `kind:name`. A name that ends in `!` cannot be added.
    fn layout(parts: &[&str]) -> StateLayout {
        let part = |text: &&str| {
            let (kind, name) = text.split_once(':').unwrap();
            let can_be_added = !name.ends_with('!');
            LayoutPart { id: name.to_owned(), label: name.to_owned(), kind: kind.to_owned(), can_be_added }
        };

        StateLayout { parts: parts.iter().map(part).collect(), ..StateLayout::new("aggregate", 2, 1) }
    }

    fn difference(old: &StateLayout, new: &StateLayout) -> String {
        match new.additions_since(old) {
            Err(LayoutMismatch::Changed(difference)) => difference,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_new_part_must_follow_the_old_ones_of_its_kind() {
        let old = layout(&["sum:a", "max:b"]);

        assert_eq!(old.additions_since(&old), Ok(vec![]));
        assert_eq!(layout(&["min:c", "sum:a", "sum:d", "max:b"]).additions_since(&old), Ok(vec!["c", "d"]));
        assert_eq!(difference(&old, &layout(&["sum:c", "sum:a", "max:b"])), "`c` must come after `a`");
        assert_eq!(difference(&old, &layout(&["max:b", "sum:a"])), "`b` has moved");
        assert_eq!(difference(&old, &layout(&["sum:a"])), "`b` was removed");
        assert_eq!(difference(&old, &layout(&["sum:a", "max:b", "min:c!"])), "`c!` would need the earlier rows");
    }

    #[test]
    fn a_readable_difference_is_preferred_to_an_opaque_one() {
        let with = |input: &str, size| {
            layout(&[]).with("input", LayoutValue::Opaque(input.to_owned())).with("size", LayoutValue::Micros(size))
        };

        assert_eq!(difference(&with("1", 1_000), &with("2", 1_000)), "the input changed");
        assert_eq!(difference(&with("1", 1_000), &with("2", -2_000_000)), "the size changed from 1ms to -2s");
    }

    #[test]
    fn earlier_formats_are_read_and_later_ones_are_refused() {
        let current = layout(&[]);

        assert_eq!(current.additions_since(&StateLayout::new("aggregate", 1, 1)), Ok(vec![]));
        assert_eq!(current.additions_since(&StateLayout::new("aggregate", 3, 1)), Err(LayoutMismatch::Newer));
        assert_eq!(current.additions_since(&StateLayout::new("aggregate", 2, 2)), Err(LayoutMismatch::Newer));
    }

    #[test]
    fn the_stored_form_is_fixed() {
        let json = r#"{"operator":"aggregate","format":2,"revision":1,"fields":{"a":{"text":"k"},"b":{"micros":5},"c":{"opaque":"7"}},"parts":[{"id":"n","label":"n","kind":"sum","can_be_added":true}]}"#;
        let stored = layout(&["sum:n"])
            .with("a", LayoutValue::Text("k".to_owned()))
            .with("b", LayoutValue::Micros(5))
            .with("c", LayoutValue::Opaque("7".to_owned()));

        assert_eq!(serde_json::to_string(&stored).unwrap(), json);
        assert_eq!(serde_json::from_str::<StateLayout>(json).unwrap(), stored);
    }
}
