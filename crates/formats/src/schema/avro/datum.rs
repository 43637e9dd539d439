//! Decodes the selected parts of Avro data, and skips the rest.
//!
//! The library's reader builds every value of a record, with a copy of each field's name, which costs ten times as much.

use squall::{Str, Value};

use super::layout::{Layout, Length, Node};
use super::scalar;
use super::wire::{Damage, Wire};
use crate::convert::time::clock;
use crate::schema::codec::{MAX_DEPTH, MAX_MEMORY, MICROS_PER_DAY};
use crate::schema::tree::{Member, RecordReader, Selection, Tree, civil};

impl Layout {
    /// Removes a record from the start of `data`, and returns its selected parts. After the inner error, the next
    /// record can still be read.
    pub fn read(&self, data: &mut &[u8], selection: &Selection) -> Result<Result<Tree, String>, Damage> {
        let mut reader = Reader::new(self, data);
        let tree = reader.value(&self.root, selection, 0)?;

        *data = &data[data.len() - reader.wire.0.len()..];
        Ok(reader.invalid.map_or(Ok(tree), Err))
    }

    /// Returns the fields of the schema, if it is a record.
    pub fn fields(&self) -> Option<&[(Str, Node)]> {
        if let Node::Record(fields) = self.defined(&self.root) { Some(fields) } else { None }
    }
}

impl RecordReader for Layout {
    fn members(&self) -> Vec<Member<'_>> {
        let fields = self.fields().unwrap_or_default();
        fields.iter().map(|(name, node)| Member { name: name.as_str(), can_nest: self.can_nest(node) }).collect()
    }

    fn read_members(&self, data: &[u8], parts: &[Option<Selection>], values: &mut [Tree]) -> bool {
        let mut reader = Reader::new(self, data);
        let fields = self.fields().unwrap_or_default();

        for (((_, node), part), value) in fields.iter().zip(parts).zip(values) {
            let result = match part {
                Some(part) => reader.value(node, part, 1).map(|tree| *value = tree),
                None => reader.skip(node, 1),
            };
            if result.is_err() {
                return false;
            }
        }
        reader.wire.0.is_empty() && reader.invalid.is_none()
    }
}

/// Reads one record.
struct Reader<'a> {
    layout: &'a Layout,
    wire: Wire<'a>,
    /// The bytes that the record may still take. Values can be empty, so the length of the data bounds no loop.
    room: usize,
    /// The reason why the first invalid value is so.
    invalid: Option<String>,
}

/// Returns the depth of the values inside a record, an array or a map.
fn inside(depth: usize) -> Result<usize, Damage> {
    if depth < MAX_DEPTH { Ok(depth + 1) } else { Err(Damage::TooDeep) }
}

impl<'a> Reader<'a> {
    fn new(layout: &'a Layout, data: &'a [u8]) -> Self {
        Self { layout, wire: Wire(data), room: MAX_MEMORY, invalid: None }
    }

    #[inline]
    fn spend(&mut self, bytes: usize) -> Result<(), Damage> {
        self.room = self.room.checked_sub(bytes).ok_or(Damage::TooLarge)?;
        Ok(())
    }

    /// Counts some items or fields, whether they are read or skipped.
    fn spend_values(&mut self, count: u64) -> Result<(), Damage> {
        self.spend(usize::try_from(count).unwrap_or(usize::MAX).saturating_mul(size_of::<Tree>()))
    }

    #[inline]
    fn bytes(&mut self, length: Length) -> Result<&'a [u8], Damage> {
        let bytes = self.wire.bytes(length)?;
        self.spend(bytes.len())?;
        Ok(bytes)
    }

    /// Returns the type of the next value, which is neither a union nor a name.
    #[inline]
    fn next_type(&mut self, mut node: &'a Node) -> Result<&'a Node, Damage> {
        while let Node::Union(branches) = node {
            node = self.wire.branch(branches)?;
        }
        Ok(self.layout.defined(node))
    }

    /// Calls `read` for each item of an array or a map.
    fn items(&mut self, mut read: impl FnMut(&mut Self) -> Result<(), Damage>) -> Result<(), Damage> {
        loop {
            let count = self.wire.block()?;
            if count == 0 {
                return Ok(());
            }

            self.spend_values(count)?;
            for _ in 0..count {
                read(self)?;
            }
        }
    }

    #[cold]
    fn reject(&mut self, reason: String) -> Tree {
        self.invalid.get_or_insert(reason);
        Tree::NULL
    }

    fn value(&mut self, node: &'a Node, selection: &Selection, depth: usize) -> Result<Tree, Damage> {
        let node = self.next_type(node)?;
        let converted = match node {
            Node::Null => Ok(Tree::NULL),
            Node::Boolean => scalar::boolean(u8::from_le_bytes(self.wire.array()?)),
            Node::Int => Ok(Tree::Scalar(Value::Int(self.wire.int()?))),
            Node::Long => Ok(Tree::Scalar(Value::Int(self.wire.long()?))),
            Node::Float => Ok(Tree::Scalar(Value::Float(f32::from_le_bytes(self.wire.array()?).into()))),
            Node::Double => Ok(Tree::Scalar(Value::Float(f64::from_le_bytes(self.wire.array()?)))),
            Node::String => scalar::text(self.bytes(Length::InData)?).map(Tree::text),
            Node::Bytes(length) => Ok(Tree::Scalar(Value::Bytes(self.bytes(*length)?.into()))),
            Node::Enum(symbols) => self.symbol(symbols)?,
            Node::Decimal(length, scale) => scalar::decimal(self.bytes(*length)?, *scale),
            Node::BigDecimal => scalar::big_decimal(self.bytes(Length::InData)?),
            Node::UuidText => scalar::uuid_of_text(self.bytes(Length::InData)?),
            Node::UuidBytes(length) => scalar::uuid_of_bytes(self.bytes(*length)?),
            Node::Duration(size) => scalar::duration(self.bytes(Length::Fixed(*size))?),
            Node::TimeOfDay(unit) => Ok(Tree::text(clock(unit.micros(self.wire.long()?)))),
            Node::Date => {
                let days = self.wire.int()?;
                scalar::time(days, i128::from(days) * i128::from(MICROS_PER_DAY)).map(Tree::Date)
            }
            Node::Timestamp(unit) => {
                let count = self.wire.long()?;
                scalar::time(count, unit.micros(count)).map(Tree::Instant)
            }
            // This has no zone. As text, it is resolved in the source's `timezone`.
            Node::LocalTimestamp(unit) => {
                let count = self.wire.long()?;
                scalar::time(count, unit.micros(count)).map(|time| Tree::text(civil(time).to_string()))
            }
            Node::Array(item) => return self.array(item, selection, inside(depth)?),
            Node::Map(item) => return self.map(item, selection, inside(depth)?),
            Node::Record(fields) => return self.record(fields, selection, inside(depth)?),
            Node::Union(_) | Node::Named(_) => return self.value(node, selection, inside(depth)?),
        };
        Ok(converted.unwrap_or_else(|reason| self.reject(reason)))
    }

    fn symbol(&mut self, symbols: &[Str]) -> Result<Result<Tree, String>, Damage> {
        let index = self.wire.long()?;
        let Some(symbol) = usize::try_from(index).ok().and_then(|index| symbols.get(index)) else {
            return Ok(Err(format!("an enum has no symbol {index}")));
        };

        self.spend(symbol.len())?;
        Ok(Ok(Tree::text(symbol.clone())))
    }

    fn array(&mut self, item: &'a Node, selection: &Selection, depth: usize) -> Result<Tree, Damage> {
        let mut items = Vec::new();
        self.items(|reader| {
            let value = match selection.item(items.len()) {
                Some(part) => reader.value(item, part, depth)?,
                None => reader.skip(item, depth).map(|()| Tree::NULL)?,
            };
            items.push(value);
            Ok(())
        })?;
        Ok(Tree::List(items))
    }

    fn map(&mut self, item: &'a Node, selection: &Selection, depth: usize) -> Result<Tree, Damage> {
        let mut entries = Vec::new();
        self.items(|reader| {
            let key = match scalar::text(reader.bytes(Length::InData)?) {
                Ok(key) => key,
                Err(reason) => {
                    reader.reject(reason);
                    return reader.skip(item, depth);
                }
            };
            match selection.field(&key) {
                Some(part) => entries.push((key, reader.value(item, part, depth)?)),
                None => reader.skip(item, depth)?,
            }
            Ok(())
        })?;

        // The last value of a key counts.
        entries.reverse();
        entries.sort_by(|(left, _), (right, _)| left.as_str().cmp(right.as_str()));
        entries.dedup_by(|(left, _), (right, _)| left.as_str() == right.as_str());
        Ok(Tree::Record(entries))
    }

    fn record(&mut self, fields: &'a [(Str, Node)], selection: &Selection, depth: usize) -> Result<Tree, Damage> {
        self.spend_values(fields.len() as u64)?;

        let mut selected = Vec::new();
        for (name, node) in fields {
            let Some(part) = selection.field(name) else {
                self.skip(node, depth)?;
                continue;
            };
            self.spend(name.len())?;
            selected.push((name.clone(), self.value(node, part, depth)?));
        }
        Ok(Tree::Record(selected))
    }

    /// Passes over a value without checking that it is valid.
    #[inline]
    fn skip(&mut self, node: &'a Node, depth: usize) -> Result<(), Damage> {
        let node = self.next_type(node)?;
        let length = match node {
            Node::Null => Length::Fixed(0),
            Node::Boolean => Length::Fixed(1),
            Node::Float => Length::Fixed(4),
            Node::Double => Length::Fixed(8),
            Node::Duration(size) => Length::Fixed(*size),
            Node::String | Node::BigDecimal | Node::UuidText => Length::InData,
            Node::Bytes(length) | Node::Decimal(length, _) | Node::UuidBytes(length) => *length,
            Node::Int
            | Node::Long
            | Node::Enum(_)
            | Node::Date
            | Node::TimeOfDay(_)
            | Node::Timestamp(_)
            | Node::LocalTimestamp(_) => return self.wire.long().map(drop),
            Node::Array(_) | Node::Map(_) | Node::Record(_) | Node::Union(_) | Node::Named(_) => {
                return self.skip_nested(node, inside(depth)?);
            }
        };
        self.wire.bytes(length).map(drop)
    }

    #[inline(never)]
    fn skip_nested(&mut self, node: &'a Node, depth: usize) -> Result<(), Damage> {
        match node {
            Node::Array(item) => self.items(|reader| reader.skip(item, depth)),
            Node::Map(item) => self.items(|reader| {
                reader.wire.bytes(Length::InData)?;
                reader.skip(item, depth)
            }),
            Node::Record(fields) => {
                self.spend_values(fields.len() as u64)?;
                fields.iter().try_for_each(|(_, node)| self.skip(node, depth))
            }
            _ => self.skip(node, depth),
        }
    }
}
