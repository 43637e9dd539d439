//! The notes about single fields, from which a query shows those about the values that it reads.

use std::collections::BTreeMap;

use super::class::Class;
use super::lookalike::Lookalike;
use super::name;
use super::sample::Sample;
use super::structure::Structure;
use crate::decode::json::{format_path, parse_path};
use crate::error::quote;

/// In a column whose name has one of these words, digits are meant as text.
const IDENTIFIER_WORDS: [&str; 5] = ["id", "code", "zip", "phone", "version"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A guess that the user should check.
    Guess,
    /// The reason why values that look like another type are text.
    Text,
    /// The same for values that are meant as text, so that it only explains an error about their type.
    Identifier,
}

impl Kind {
    /// Returns the kind of a note about digits that are text, in a field or a member with this simple name.
    pub fn of_digits(name: &str) -> Self {
        if name.split('_').any(|word| IDENTIFIER_WORDS.contains(&word)) { Self::Identifier } else { Self::Text }
    }

    pub fn of_lookalike(lookalike: Lookalike) -> Self {
        if lookalike == Lookalike::Version { Self::Identifier } else { Self::Text }
    }
}

/// A note about one field.
#[derive(Clone, Debug)]
pub(super) struct Note {
    pub kind: Kind,
    /// The key of the member that it is about, at any depth of a nested field.
    pub member: Option<String>,
    pub text: String,
}

impl Note {
    pub fn new(kind: Kind, text: String) -> Self {
        Self { kind, member: None, text }
    }
}

impl Sample {
    /// Returns the [`notes`](Self::notes) that are about the input as a whole.
    pub fn general_notes(&self) -> impl Iterator<Item = &str> {
        let is_specific =
            |text: &str| self.omission_note() == Some(text) || self.remarks.iter().any(|(_, note)| note.text == text);
        self.notes.iter().map(String::as_str).filter(move |text| !is_specific(text))
    }

    /// Returns the one of the [`notes`](Self::notes) that says that the input has more fields than are declared.
    pub fn omission_note(&self) -> Option<&str> {
        self.omission.as_deref()
    }

    /// Returns the notes about some fields and [`alternatives`](Self::alternatives). `is_read` gets a
    /// [heading](Self::heading), and the key of a member if the note is about one.
    pub fn field_notes(&self, is_read: impl Fn(&str, Option<&str>) -> bool) -> Vec<&str> {
        self.select_notes([Kind::Guess, Kind::Text], is_read)
    }

    /// Like [`field_notes`](Self::field_notes), but returns only the reasons why values that look like numbers or times
    /// are text. It includes those about identifiers and versions, which only explain an error about their type.
    pub fn text_notes(&self, is_named: impl Fn(&str, Option<&str>) -> bool) -> Vec<&str> {
        self.select_notes([Kind::Text, Kind::Identifier], is_named)
    }

    fn select_notes(&self, kinds: [Kind; 2], is_wanted: impl Fn(&str, Option<&str>) -> bool) -> Vec<&str> {
        let mut texts = Vec::new();
        for (heading, note) in &self.remarks {
            let text = note.text.as_str();
            if kinds.contains(&note.kind) && is_wanted(heading, note.member.as_deref()) && !texts.contains(&text) {
                texts.push(text);
            }
        }
        texts
    }

    /// Adds notes about a field or an alternative, which must have been added.
    pub(super) fn add_notes(&mut self, heading: &str, notes: impl IntoIterator<Item = Note>) {
        for note in notes {
            let is_declared = self.options.fields.iter().any(|(name, _)| self.heading(name) == heading);
            if is_declared && note.kind != Kind::Identifier && !self.notes.contains(&note.text) {
                self.notes.push(note.text.clone());
            }
            self.remarks.push((heading.to_owned(), note));
        }
    }

    /// Notes the fields that may be one value in several spellings, such as `weight` and `Weight`.
    pub(super) fn note_similar_names(&mut self, names: &[String], paths: &[String]) {
        for group in similar(paths.iter().map(String::as_str)) {
            let listed = Vec::from_iter(group.iter().map(|&at| format!("`{}` ({})", names[at], describe(&paths[at]))));
            let arguments = Vec::from_iter(group.iter().map(|&at| names[at].as_str())).join(", ");
            let help = format!("if they are one value, write coalesce({arguments}) in SQL");
            let note = Note::new(Kind::Guess, format!("{} are separate fields; {help}", listed.join(" and ")));

            let keys = Vec::from_iter(group.iter().map(|&at| parse_path(&paths[at]).unwrap_or_default()));
            let parent = |keys: &[String]| keys.split_last().map(|(_, parent)| parent.to_vec());
            let has_one_parent = keys.iter().all(|it| parent(it) == parent(&keys[0]));

            for (&at, keys) in group.iter().zip(&keys) {
                self.add_notes(&paths[at], [note.clone()]);

                // A query can also read the value as a member. The object's own notes cover the keys inside it.
                for depth in (1..keys.len()).filter(|_| !has_one_parent) {
                    self.add_notes(
                        &format_path(&keys[..depth]),
                        [Note { member: keys.last().cloned(), ..note.clone() }],
                    );
                }
            }
        }
    }
}

/// Returns a path as the user would recognize it in the input.
fn describe(path: &str) -> String {
    match parse_path(path).as_deref() {
        Some([key]) => quote(key),
        _ => path.escape_debug().to_string(),
    }
}

/// Returns the positions of the names that differ only in case or in the separators between their words.
fn similar<'a>(names: impl Iterator<Item = &'a str>) -> Vec<Vec<usize>> {
    let mut groups = BTreeMap::<String, Vec<usize>>::new();
    for (at, name) in names.enumerate() {
        // `_id` and `id`, or `-1` and `1`, are different names.
        let letters = name.chars().filter(|c| *c != '"').enumerate();
        let kept = letters.filter(|(index, c)| *index == 0 || !matches!(c, '_' | '-' | '.' | ' '));
        groups.entry(kept.flat_map(|(_, c)| c.to_lowercase()).collect()).or_default().push(at);
    }
    groups.into_values().filter(|group| group.len() > 1).collect()
}

/// Returns the notes about the members of a nested field.
pub(super) fn about_members(name: &str, structure: &Structure) -> Vec<Note> {
    let mut notes = Vec::new();
    // A field that is `json` as a whole shows that in its type.
    if *structure != Structure::MIXED {
        visit(structure, name, None, &mut notes);
    }
    notes
}

/// `place` is a path such as `items[].price`, and `key` is its last key below the field.
fn visit(structure: &Structure, place: &str, key: Option<&str>, notes: &mut Vec<Note>) {
    let mut add = |kind, text| notes.push(Note { kind, member: key.map(str::to_owned), text });

    match structure {
        Structure::Text(strings) => {
            let Some((class, example)) = strings.lookalike() else { return };
            let digits = Kind::of_digits(&name::simplify(key.unwrap_or(place)));
            let (kind, reason, help) = match class {
                Class::Number(_) => (digits, "its numbers are strings".to_owned(), "cast it"),
                Class::Decorated => {
                    (digits, "its numbers have symbols or a unit".to_owned(), "remove them and cast it")
                }
                Class::Lookalike(it) => (Kind::of_lookalike(it), format!("it has {}", it.noun()), it.conversion()),
                _ => (Kind::Text, "its times are not ISO 8601".to_owned(), Lookalike::Date.conversion()),
            };
            let example = quote(example);
            add(kind, format!("`{place}` is text because {reason}, such as {example}; to compare or sort it, {help}"));
        }
        _ if *structure == Structure::MIXED => {
            let help = "to compare or sort it, cast it";
            add(Kind::Text, format!("`{place}` is json because its values have no common type; {help}"));
        }
        Structure::Unknown | Structure::Leaf(_) => {}
        Structure::List(part) | Structure::Map(part) => visit(part, &format!("{place}[]"), key, notes),
        Structure::Record(members) => {
            for group in similar(members.iter().map(|(key, _)| key.as_str())) {
                let keys = Vec::from_iter(group.iter().map(|&at| quote(&members[at].0))).join(" and ");
                let help = "if they are one value, combine them with coalesce, and write them in double quotes";
                let text = format!("{keys} are separate members of `{place}`; {help}");

                for at in group {
                    notes.push(Note { kind: Kind::Guess, member: Some(members[at].0.clone()), text: text.clone() });
                }
            }
            for (key, member) in members {
                visit(member, &format!("{place}.{}", key.escape_debug()), Some(key), notes);
            }
        }
    }
}
