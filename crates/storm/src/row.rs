//! Converts between Java's tuples and rows.
//!
//! A value starts with a tag. `s` (`String`), `y` (`byte[]`) and `o` (an object; see `Codec.java`) have a length (u32) and bytes.
//! The others have eight bytes: `n` (null), `z` (`Boolean`), `l`, `i`, `h` and `b` (`Long` to `Byte`), and `d` and `f`
//! (`Double` and `Float`).
//!
//! A row's last field is its route, such as `0:si:4,7`: the index of Storm's stream, the tags, and the receiving tasks.
//! It is text because short text needs no allocation.

use squall::{CustomGrouping, IntoRow, RowWriter, TaskId, Value};

use crate::layout::Layout;
use crate::wire::{Malformed, Reader};

/// A decoded row, and buffers for the next one. Emitting it takes the values.
#[derive(Default)]
pub(crate) struct Row {
    pub carrier: usize,
    /// A bolt's anchors, or a spout's message.
    pub ids: Vec<u64>,
    values: Vec<Value>,
    route: String,
}

impl Row {
    /// Reads an `EMIT` record: the stream (u16), a list of IDs (u64), a list of receivers (u16) and the values.
    pub fn decode(&mut self, input: &mut Reader<'_>, layout: &Layout) -> Result<(), Malformed> {
        let stream = input.u16()?;
        let place = layout.streams.get(usize::from(stream)).ok_or(Malformed)?;
        self.carrier = place.carrier;
        self.ids.clear();
        self.ids.extend(input.list()?.iter().copied().map(u64::from_be_bytes));
        let receivers = input.list()?;

        let mut digits = itoa::Buffer::new();
        self.route.clear();
        self.route.extend([digits.format(stream), ":"]);
        self.values.clone_from(&place.blank);
        for &position in &place.positions {
            let tag = input.tag().ok_or(Malformed)?;
            self.values[position] = decode_value(tag, input)?;
            self.route.push(tag.into());
        }

        self.route.push(':');
        for (index, task) in receivers.iter().enumerate() {
            if index > 0 {
                self.route.push(',');
            }
            self.route.push_str(digits.format(u16::from_be_bytes(*task)));
        }
        self.values.push(self.route.as_str().into());
        Ok(())
    }

    /// Returns the IDs, and the values to emit.
    pub fn split(&mut self) -> (&[u64], impl IntoRow) {
        (&self.ids, Taken(&mut self.values))
    }
}

struct Taken<'a>(&'a mut Vec<Value>);

impl IntoRow for Taken<'_> {
    fn fields() -> Option<&'static [&'static str]> {
        None
    }

    fn write(self, row: &mut RowWriter<'_>) {
        row.extend(self.0.drain(..));
    }
}

fn decode_value(tag: u8, input: &mut Reader<'_>) -> Result<Value, Malformed> {
    Ok(match tag {
        b's' => str::from_utf8(input.list::<1>()?.as_flattened()).map_err(|_| Malformed)?.into(),
        b'y' | b'o' => Value::Bytes(input.list::<1>()?.as_flattened().into()),
        b'n' => input.u64().map(|_| Value::Null)?,
        b'z' => Value::Bool(input.u64()? != 0),
        b'l' | b'i' | b'h' | b'b' => Value::Int(input.u64()?.cast_signed()),
        b'd' | b'f' => Value::Float(f64::from_bits(input.u64()?)),
        _ => return Err(Malformed),
    })
}

/// Appends a row of the component with this layout: the stream (u16), the number of values (u16) and the values.
pub(crate) fn encode(values: &[Value], layout: &Layout, output: &mut Vec<u8>) {
    let [stream, tags, _] = route(values);
    let stream = number(stream);
    output.extend(stream.to_be_bytes());
    output.extend((tags.len() as u16).to_be_bytes());

    for (tag, position) in tags.iter().zip(&layout.streams[usize::from(stream)].positions) {
        output.push(*tag);
        match &values[*position] {
            Value::Str(text) => encode_bytes(text.as_bytes(), output),
            Value::Bytes(bytes) => encode_bytes(bytes, output),
            Value::Int(number) => output.extend(number.to_be_bytes()),
            Value::Float(number) => output.extend(number.to_be_bytes()),
            other => output.extend(u64::from(*other == Value::Bool(true)).to_be_bytes()),
        }
    }
}

fn encode_bytes(bytes: &[u8], output: &mut Vec<u8>) {
    output.extend((bytes.len() as u32).to_be_bytes());
    output.extend_from_slice(bytes);
}

/// Returns the three parts of a row's route.
fn route(values: &[Value]) -> [&[u8]; 3] {
    let Some(Value::Str(route)) = values.last() else { unreachable!("every row comes from `Row::decode`") };
    let mut parts = route.as_bytes().split(|byte| *byte == b':');
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}

/// Parses decimal digits. No digits give 0, which is no task's ID.
fn number(digits: &[u8]) -> u16 {
    digits.iter().fold(0, |number, digit| number * 10 + u16::from(digit - b'0'))
}

/// The grouping of every input. It delivers a row to the bolt's tasks that its route names.
#[derive(Default)]
pub(crate) struct ByRoute {
    tasks: Vec<TaskId>,
}

impl CustomGrouping for ByRoute {
    fn prepare(&mut self, tasks: &[TaskId]) {
        self.tasks = tasks.to_vec();
    }

    fn choose(&mut self, values: &[Value], chosen: &mut Vec<usize>) {
        let [.., receivers] = route(values);
        let receivers = receivers.split(|byte| *byte == b',').map(number);
        chosen.extend(receivers.filter_map(|task| self.tasks.binary_search_by_key(&task, |it| it.get()).ok()));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::graph::{Component, Stream};

    fn layout(width: usize) -> Layout {
        let stream = Stream { name: "s".to_owned(), fields: (0..width).map(|it| it.to_string()).collect() };
        Layout::of(&[Component { streams: vec![stream], ..Default::default() }]).remove(0)
    }

    fn value() -> impl Strategy<Value = Vec<u8>> {
        let sized = |(tag, text): (String, String)| {
            let mut bytes = tag.into_bytes();
            encode_bytes(text.as_bytes(), &mut bytes);
            bytes
        };
        let fixed = |(tag, bits): (String, u64)| [tag.as_bytes(), &bits.to_be_bytes()].concat();

        prop_oneof![
            ("[syo]", ".{0,40}").prop_map(sized),
            ("[lihbdf]", any::<u64>()).prop_map(fixed),
            ("z", 0..2_u64).prop_map(fixed),
            ("n", 0..1_u64).prop_map(fixed),
        ]
    }

    fn record(receivers: &[u16], values: &[Vec<u8>]) -> Vec<u8> {
        let mut record = vec![0; 6];
        record.extend((receivers.len() as u32).to_be_bytes());
        record.extend(receivers.iter().flat_map(|it| it.to_be_bytes()).chain(values.concat()));
        record
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_tuple_reaches_its_receivers_unchanged(
            values in prop::collection::vec(value(), 0..6),
            receivers in prop::collection::vec(prop_oneof![1..15_u16, Just(u16::MAX)], 0..4),
        ) {
            let layout = layout(values.len());
            let mut row = Row::default();
            row.decode(&mut Reader(&record(&receivers, &values)), &layout).unwrap();

            let mut encoded = Vec::new();
            encode(&row.values, &layout, &mut encoded);
            prop_assert_eq!(&encoded[4..], values.concat());

            let mut chosen = Vec::new();
            ByRoute { tasks: (8..12).map(TaskId::new).collect() }.choose(&row.values, &mut chosen);
            let own = receivers.iter().filter(|it| (8..12).contains(*it)).map(|it| usize::from(it - 8));
            prop_assert_eq!(chosen, own.collect::<Vec<_>>());
        }

        #[test]
        fn a_damaged_record_is_refused_or_gives_a_whole_row(
            values in prop::collection::vec(value(), 3),
            at: prop::sample::Index,
            byte: u8,
        ) {
            let mut record = record(&[3], &values);
            let at = at.index(record.len());
            let mut row = Row::default();
            prop_assert_eq!(row.decode(&mut Reader(&record[..at]), &layout(3)), Err(Malformed));

            record[at] = byte;
            prop_assert!(row.decode(&mut Reader(&record), &layout(3)).is_err() || row.values.len() == 4);
        }
    }
}
