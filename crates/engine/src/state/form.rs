//! Derives the serialized shape of a type by tracing its `Deserialize` implementation.

use serde::de::DeserializeOwned;
use serde_reflection::{ContainerFormat, Format, Named, Registry, Samples, Tracer, TracerConfig};
use squall_types::topology::{Entry, Form};

use super::{StateKey, StateValue};

/// Returns the serialized shapes of a table's key and value types.
pub fn entry<K: StateKey, V: StateValue>() -> Entry {
    Entry { key: form::<K>(), value: form::<V>() }
}

/// Describes a type's serialized shape.
///
/// The description includes field names, because swapped fields would decode without an error. It omits type names and
/// enum variants, so that enums can gain variants. The shape is unknown if the type rejects zeros or empty text.
fn form<T: DeserializeOwned>() -> Form {
    let mut tracer = Tracer::new(TracerConfig::default());
    let Ok((format, _)) = tracer.trace_type_once::<T>(&Samples::new()) else { return Form::UNKNOWN };
    let mut writer = Writer { registry: &tracer.registry_unchecked(), within: Vec::new(), words: String::new() };
    writer.format(&format);
    Form::new(&writer.words)
}

/// Returns `true` if `T` is built from primitives and collections only, so that it has no fields for serde to skip.
pub fn is_primitive<T: DeserializeOwned>() -> bool {
    let mut tracer = Tracer::new(TracerConfig::default());
    tracer.trace_type_once::<T>(&Samples::new()).is_ok() && tracer.registry_unchecked().is_empty()
}

struct Writer<'a> {
    registry: &'a Registry,
    /// The types being described. A recursive type is written by name where it recurs.
    within: Vec<&'a str>,
    words: String,
}

impl<'a> Writer<'a> {
    fn format(&mut self, format: &'a Format) {
        match format {
            Format::TypeName(name) => self.container(name),
            Format::Option(inner) => {
                self.format(inner);
                self.words.push('?');
            }
            Format::Seq(inner) => self.between("[", [&**inner], "]"),
            Format::Map { key, value } => {
                self.between("{", [&**key], " → ");
                self.between("", [&**value], "}");
            }
            Format::Tuple(parts) => self.between("(", parts, ")"),
            Format::TupleArray { content, size } => self.between("(", std::iter::repeat_n(&**content, *size), ")"),
            Format::Unit => self.words.push_str("()"),
            Format::Variable(_) => self.words.push('_'),
            // The lowercase names of these formats match Rust's primitive types.
            plain => self.words += &format!("{plain:?}").to_lowercase(),
        }
    }

    fn between(&mut self, open: &str, parts: impl IntoIterator<Item = &'a Format>, close: &str) {
        self.words += open;
        for (index, part) in parts.into_iter().enumerate() {
            self.words += if index == 0 { "" } else { ", " };
            self.format(part);
        }
        self.words += close;
    }

    fn container(&mut self, name: &'a str) {
        let Some(container) = self.registry.get(name).filter(|_| !self.within.contains(&name)) else {
            self.words += name;
            return;
        };
        self.within.push(name);
        match container {
            ContainerFormat::UnitStruct => self.words += "()",
            ContainerFormat::NewTypeStruct(inner) => self.format(inner),
            ContainerFormat::TupleStruct(parts) => self.between("(", parts, ")"),
            ContainerFormat::Struct(fields) => self.fields(fields),
            ContainerFormat::Enum(_) => self.words += "enum",
        }
        self.within.pop();
    }

    fn fields(&mut self, fields: &'a [Named<Format>]) {
        self.words.push('{');
        for (index, field) in fields.iter().enumerate() {
            self.words += if index == 0 { "" } else { ", " };
            self.words += &field.name;
            self.words += ": ";
            self.format(&field.value);
        }
        self.words.push('}');
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::num::NonZeroU8;

    use serde::{Deserialize, Serialize};

    use super::*;

    #[track_caller]
    fn looks<T: DeserializeOwned>(words: &str) {
        assert_eq!(form::<T>().to_string(), words);
    }

    #[derive(Serialize, Deserialize)]
    struct Stats {
        count: i64,
        last: Option<u32>,
    }

    #[derive(Serialize, Deserialize)]
    struct Wrapped(Stats);

    #[derive(Serialize, Deserialize)]
    struct Tree {
        name: String,
        below: Vec<Tree>,
    }

    #[derive(Serialize, Deserialize)]
    enum Kind {
        One,
        Two(Stats),
    }

    #[derive(Serialize, Deserialize)]
    struct Generic<T> {
        inner: T,
    }

    #[test]
    fn primitives_have_their_rust_names() {
        looks::<String>("str");
        looks::<i64>("i64");
        looks::<(u8, bool)>("(u8, bool)");
        looks::<[f64; 2]>("(f64, f64)");
        looks::<()>("()");
        looks::<BTreeMap<String, Vec<char>>>("{str → [char]}");
    }

    #[test]
    fn a_struct_is_described_by_its_fields_and_not_its_name() {
        looks::<Stats>("{count: i64, last: u32?}");
        looks::<Wrapped>("{count: i64, last: u32?}");
    }

    #[test]
    fn a_recursive_type_is_named_where_it_recurs() {
        looks::<Tree>("{name: str, below: [Tree]}");
    }

    #[test]
    fn enum_variants_are_not_described() {
        looks::<Kind>("enum");
        looks::<Vec<(Kind, i64)>>("[(enum, i64)]");
    }

    #[test]
    fn a_type_that_rejects_the_sample_values_is_unknown() {
        looks::<NonZeroU8>("?");
        assert!(entry::<String, NonZeroU8>().reads(&entry::<String, i64>()));
    }

    #[test]
    fn two_uses_of_a_generic_type_that_differ_are_unknown() {
        looks::<Generic<i64>>("{inner: i64}");
        looks::<(Generic<i64>, Generic<bool>)>("?");
    }

    #[test]
    fn entries_are_readable_only_with_the_same_shape() {
        let (old, new) = (entry::<String, i64>(), entry::<String, Stats>());
        assert!(old.reads(&entry::<String, i64>()));
        assert!(!new.reads(&old), "{new} reads {old}");
        assert!(!entry::<u64, i64>().reads(&old));
        assert_eq!(new.to_string(), "str → {count: i64, last: u32?}");
    }
}
