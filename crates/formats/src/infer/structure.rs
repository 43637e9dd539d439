//! Infers the types of JSON arrays and objects.
//!
//! Such a field keeps its JSON as it is written, so a member gets a type only if reading it needs no option.

use jiter::{Jiter, Peek};
use squall::{Column, DataType};
use squall_types::Shape;

use super::class::{Class, Context, Precision};

/// An object with more distinct keys is a map.
const MAX_MEMBERS: usize = 200;
/// A field with more members at all levels is `json`.
const MAX_SIZE: usize = 4_096;
/// Deeper values are `json`.
const MAX_DEPTH: usize = 16;

/// The narrowest description of the JSON values seen at one place.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) enum Structure {
    /// There have been only nulls.
    #[default]
    Unknown,
    /// A scalar type, or `json` for values of several kinds.
    Leaf(DataType),
    /// Dates or times, some of which are not ISO 8601. They are text.
    OtherTime,
    List(Box<Self>),
    Record(Vec<(String, Self)>),
    Map(Box<Self>),
}

impl Structure {
    pub const MIXED: Self = Self::Leaf(DataType::Json);

    /// Adds a valid JSON value.
    pub fn add(&mut self, json: &str) {
        if self.observe(&mut Jiter::new(json.as_bytes()), MAX_DEPTH).is_none() {
            *self = Self::MIXED;
        }
    }

    fn observe(&mut self, parser: &mut Jiter<'_>, depth: usize) -> Option<()> {
        let peek = parser.peek().ok()?;
        match (&mut *self, peek) {
            (_, Peek::Null) | (Self::Leaf(DataType::Json), _) | (Self::Leaf(DataType::Text), Peek::String) => {
                parser.known_skip(peek).ok()?;
            }
            (Self::List(item), Peek::Array) => {
                let mut next = parser.known_array().ok()?;
                while next.is_some() {
                    item.observe(parser, depth - 1)?;
                    next = parser.array_step().ok()?;
                }
            }
            (Self::Record(_) | Self::Map(_), Peek::Object) => {
                let mut next = parser.known_object().ok()?;
                while let Some(key) = next {
                    self.member(key).observe(parser, depth - 1)?;
                    next = parser.next_key().ok()?;
                }
            }
            (_, Peek::Array | Peek::Object) => {
                let empty = if peek == Peek::Array { Self::List(Box::default()) } else { Self::Record(Vec::new()) };
                self.merge(if depth == 0 { Self::MIXED } else { empty });
                self.observe(parser, depth)?;
            }
            (_, Peek::String) => self.merge(of_string(parser.known_str().ok()?)),
            _ => {
                let start = parser.current_index();
                parser.known_skip(peek).ok()?;

                let text = str::from_utf8(parser.slice_to_current(start)).ok()?;
                self.merge(Self::Leaf(scalar_type(text)));
            }
        }
        Some(())
    }

    /// Returns the place for the values of an object's key.
    pub fn member(&mut self, key: &str) -> &mut Self {
        match self {
            Self::Record(members) if members.len() >= MAX_MEMBERS && members.iter().all(|it| it.0 != key) => {
                self.merge(Self::Map(Box::default()));
            }
            Self::Record(_) | Self::Map(_) => {}
            _ => self.merge(Self::Record(Vec::new())),
        }

        match self {
            Self::Record(members) => {
                let index = members.iter().position(|it| it.0 == key).unwrap_or_else(|| {
                    members.push((key.to_owned(), Self::Unknown));
                    members.len() - 1
                });
                &mut members[index].1
            }
            Self::Map(value) => value,
            mixed => mixed,
        }
    }

    /// Widens this structure so that it also describes the values of `other`.
    pub fn merge(&mut self, other: Self) {
        match (&mut *self, other) {
            (_, Self::Unknown)
            | (Self::OtherTime, Self::OtherTime | Self::Leaf(DataType::Date | DataType::Timestamp))
            | (Self::Leaf(DataType::Text), Self::OtherTime) => {}
            (Self::Unknown, other)
            | (Self::Leaf(DataType::Date | DataType::Timestamp), other @ Self::OtherTime)
            | (Self::OtherTime, other @ Self::Leaf(DataType::Text)) => *self = other,
            (Self::Leaf(own), Self::Leaf(other)) => *own = common_leaf(*own, other),
            (Self::List(own), Self::List(other)) | (Self::Map(own), Self::Map(other)) => own.merge(*other),
            (Self::Record(_) | Self::Map(_), Self::Record(members)) => {
                members.into_iter().for_each(|(key, member)| self.member(&key).merge(member));
            }
            (Self::Record(_), map @ Self::Map(_)) => {
                let record = std::mem::replace(self, map);
                self.merge(record);
            }
            _ => *self = Self::MIXED,
        }
    }

    /// Like [`merge`](Self::merge), within a bound on memory.
    pub fn merge_bounded(&mut self, other: Self) {
        self.merge(other);
        if self.size() > MAX_SIZE {
            *self = Self::MIXED;
        }
    }

    fn size(&self) -> usize {
        match self {
            Self::Unknown | Self::Leaf(_) | Self::OtherTime => 1,
            Self::List(part) | Self::Map(part) => part.size(),
            Self::Record(members) => 1 + members.iter().map(|(_, member)| member.size()).sum::<usize>(),
        }
    }

    pub fn has_other_times(&self) -> bool {
        match self {
            Self::OtherTime => true,
            Self::Unknown | Self::Leaf(_) => false,
            Self::List(part) | Self::Map(part) => part.has_other_times(),
            Self::Record(members) => members.iter().any(|(_, member)| member.has_other_times()),
        }
    }

    pub fn data_type(&self) -> DataType {
        let shape = match self {
            Self::Unknown => return DataType::Json,
            Self::OtherTime => return DataType::Text,
            Self::Leaf(data_type) => return *data_type,
            Self::List(item) => Shape::List(item.data_type()),
            Self::Map(value) => Shape::Map(value.data_type()),
            Self::Record(members) => {
                Shape::Record(members.iter().map(|(key, member)| Column::new(key, member.data_type())).collect())
            }
        };

        DataType::nested(shape).unwrap_or(DataType::Json)
    }
}

fn scalar_type(json: &str) -> DataType {
    match Class::of(json, Context::JsonScalar) {
        Class::Bool => DataType::Bool,
        Class::Number(number) => match number.point {
            Some(Precision::Int | Precision::LongInt) => DataType::Int,
            Some(Precision::Decimal | Precision::LongDecimal) => DataType::Numeric,
            Some(Precision::HugeInt) => DataType::Json,
            _ => DataType::Float,
        },
        _ => DataType::Json,
    }
}

fn of_string(text: &str) -> Structure {
    let time = if text.len() == "2026-01-31".len() { DataType::Date } else { DataType::Timestamp };
    let is_time = text.as_bytes().get(4) == Some(&b'-') && time.decode_member(&text.into()).is_some();

    if is_time {
        return Structure::Leaf(time);
    }
    match Class::of(text, Context::JsonString) {
        Class::Date | Class::Timestamp | Class::LocalDate(_) => Structure::OtherTime,
        _ => Structure::Leaf(DataType::Text),
    }
}

fn common_leaf(a: DataType, b: DataType) -> DataType {
    use DataType::{Date, Float, Int, Numeric, Text, Timestamp};

    match (a, b) {
        _ if a == b => a,
        (Int | Numeric, Int | Numeric) => Numeric,
        (Int | Numeric | Float, Int | Numeric | Float) => Float,
        (Date | Timestamp, Date | Timestamp) => Timestamp,
        (Date | Timestamp | Text, Date | Timestamp | Text) => Text,
        _ => DataType::Json,
    }
}
