//! Maps Storm's components, streams and fields to Squall's.

use std::collections::BTreeSet;

use squall::{Declarer, Value};

use crate::graph::{Component, Stream};

/// The last field of every stream. The module `row` describes its value.
const ROUTE: &str = "_route";
/// The first field of a stream that carries several of Storm's.
const STREAM: &str = "_stream";
/// Leaves room for a suffix within Squall's limit of 128 bytes.
const MAX_NAME_BYTES: usize = 120;

/// The output of one component.
pub(crate) struct Layout {
    /// The component's name in Squall.
    pub name: String,
    /// Squall's streams. There is at least one.
    pub carriers: Vec<Stream>,
    /// The place of each of Storm's streams.
    pub streams: Vec<Place>,
}

/// The place of one of Storm's streams in a carrier.
pub(crate) struct Place {
    pub carrier: usize,
    /// The position of each field in the carrier's rows.
    pub positions: Vec<usize>,
    /// A row of the carrier without the fields and the route.
    pub blank: Vec<Value>,
}

impl Layout {
    /// Returns the layout of each component.
    pub fn of(components: &[Component]) -> Vec<Self> {
        let names = legal_names(components.iter().map(|it| &it.name), &[], legal_id);
        names.into_iter().enumerate().map(|(index, name)| Self::new(name, index, components)).collect()
    }

    fn new(name: String, index: usize, components: &[Component]) -> Self {
        let mut layout = Self { name, carriers: Vec::new(), streams: Vec::new() };
        let streams = &components[index].streams;

        // Storm keeps the order between two tasks across streams, but Squall only within a stream.
        let reads_several = |bolt: &Component| bolt.inputs.iter().filter(|it| it.component == index).count() > 1;
        if streams.is_empty() || components.iter().any(reads_several) {
            layout.add_carrier("default".to_owned(), streams);
            return layout;
        }

        let names = legal_names(streams.iter().map(|it| &it.name), &[squall::REJECTED], legal_id);
        for (name, stream) in names.into_iter().zip(streams.chunks(1)) {
            layout.add_carrier(name, stream);
        }
        layout
    }

    fn add_carrier(&mut self, name: String, streams: &[Stream]) {
        let labels = usize::from(streams.len() > 1);
        let mut seen = BTreeSet::new();
        let all: Vec<_> = streams.iter().flat_map(|it| &it.fields).filter(|field| seen.insert(*field)).collect();

        for stream in streams {
            let mut blank = vec![Value::from(stream.name.as_str()); labels];
            blank.resize(labels + all.len(), Value::Null);

            let positions = stream.fields.iter().filter_map(|field| all.iter().position(|it| *it == field));
            let positions = positions.map(|position| labels + position).collect();
            self.streams.push(Place { carrier: self.carriers.len(), positions, blank });
        }

        let mut fields = vec![STREAM.to_owned(); labels];
        fields.extend(legal_names(all.into_iter(), &[ROUTE, STREAM], legal_field));
        fields.push(ROUTE.to_owned());
        self.carriers.push(Stream { name, fields });
    }

    pub fn declare(&self, streams: &mut Declarer) {
        for carrier in &self.carriers {
            streams.stream(&carrier.name, &carrier.fields);
        }
    }
}

/// Returns distinct names that Squall accepts. A name that it already accepts stays the same, unless it is `reserved`.
fn legal_names<'a>(
    names: impl Iterator<Item = &'a String> + Clone,
    reserved: &[&str],
    legal: fn(&str) -> String,
) -> Vec<String> {
    let mut taken: BTreeSet<String> = names.clone().cloned().chain(reserved.iter().map(ToString::to_string)).collect();
    let choose = |name: &String| {
        let base = legal(name);
        if base == *name && !reserved.contains(&name.as_str()) {
            return base;
        }

        let mut candidate = base.clone();
        let mut suffix = 1;
        while !taken.insert(candidate.clone()) {
            suffix += 1;
            candidate = format!("{base}-{suffix}");
        }
        candidate
    };
    names.map(choose).collect()
}

/// Returns a valid name for a topology, a component or a stream.
pub(crate) fn legal_id(name: &str) -> String {
    let mut id = name.replace(|it: char| !it.is_ascii_alphanumeric() && !"_-.".contains(it), "_");
    if id.is_empty() || id.starts_with(['-', '.']) || id.starts_with("__") {
        id.insert(0, 'x');
    }

    id.truncate(MAX_NAME_BYTES);
    id
}

fn legal_field(name: &str) -> String {
    let field = name[..name.floor_char_boundary(MAX_NAME_BYTES)].trim().replace(char::is_control, "_");
    if field.is_empty() { "_".to_owned() } else { field }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::graph::Input;

    fn stream(name: &str, fields: &[&str]) -> Stream {
        Stream { name: name.to_owned(), fields: fields.iter().map(ToString::to_string).collect() }
    }

    #[test]
    fn a_replaced_name_never_takes_a_valid_one() {
        let names = ["a/b", "a_b", "a b", "$checkpoint", "日本", "", "rejected"].map(String::from);
        let expected = ["a_b-2", "a_b", "a_b-3", "_checkpoint", "x__", "x", "rejected-2"];
        assert_eq!(legal_names(names.iter(), &["rejected"], legal_id), expected);
    }

    #[test]
    fn streams_share_a_carrier_only_if_one_bolt_reads_several() {
        let carriers = |read: &[usize]| {
            let spout =
                Component { streams: vec![stream("a", &["x"]), stream("b", &["y", "x"])], ..Default::default() };
            let inputs = read.iter().map(|&stream| Input { component: 0, stream }).collect();
            Layout::of(&[spout, Component { inputs, ..Default::default() }]).remove(0).carriers
        };

        assert_eq!(carriers(&[1]), [stream("a", &["x", ROUTE]), stream("b", &["y", "x", ROUTE])]);
        assert_eq!(carriers(&[0, 1]), [stream("default", &[STREAM, "x", "y", ROUTE])]);
    }
}
