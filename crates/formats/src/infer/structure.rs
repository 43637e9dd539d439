//! Infers the types of JSON arrays and objects.
//!
//! Such a field keeps its JSON as it is written, so a member gets a type only if reading it needs no option.

use jiter::{Jiter, Peek};
use squall::{Column, DataType};
use squall_types::Shape;

use super::class::{Class, Context, Precision};
use super::digits::Digits;
use super::observed::MIN_VALUES;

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
    /// A scalar type other than text, or `json` for values of several kinds.
    Leaf(DataType),
    Text(Box<Strings>),
    List(Box<Self>),
    Record(Vec<(String, Self)>),
    Map(Box<Self>),
}

/// A summary of the first strings at one place. It tells whether they look like another type.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Strings {
    /// The number of strings, other than those that fit among both words and lookalikes, such as empty ones.
    values: u64,
    words: u64,
    /// The first string that looks like a number or a time.
    example: Option<(Class, String)>,
    pub digits: Digits,
}

impl Strings {
    /// Adds a string, unless it is a date or a time in ISO 8601. Returns that type if it is.
    fn add(&mut self, text: &str) -> Option<DataType> {
        if self.values >= MIN_VALUES && self.digits.add_alike(text.trim()) {
            return None;
        }

        let time = if text.len() == "2026-01-31".len() { DataType::Date } else { DataType::Timestamp };
        if text.as_bytes().get(4) == Some(&b'-') && time.decode_member(&text.into()).is_some() {
            return Some(time);
        }

        let text = text.trim();
        if text.is_empty() {
            return None;
        }

        let class = Class::of(text, Context::JsonString);
        self.digits.add(text, class);
        match class {
            Class::NullMarker | Class::NonFinite | Class::PaddedClock => return None,
            Class::Word | Class::Code => self.words += 1,
            _ => _ = self.example.get_or_insert_with(|| (class, text[..text.floor_char_boundary(256)].into())),
        }
        self.values += 1;
        None
    }

    fn is_settled(&self) -> bool {
        self.values >= MIN_VALUES && !self.digits.is_provisional()
    }

    fn merge(&mut self, later: Self) {
        if !self.is_settled() {
            self.values += later.values;
            self.words += later.words;
            self.example = self.example.take().or(later.example);
            self.digits.merge(later.digits);
        }
    }

    /// Returns an example if at least half of the strings look like numbers or times.
    pub fn lookalike(&self) -> Option<(Class, &str)> {
        let (class, text) = self.example.as_ref()?;
        (self.words * 2 <= self.values).then_some((*class, text))
    }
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
            (_, Peek::Null) | (Self::Leaf(DataType::Json), _) => parser.known_skip(peek).ok()?,
            (Self::Text(strings), Peek::String) if strings.is_settled() => parser.known_skip(peek).ok()?,
            (Self::Text(strings), Peek::String) => _ = strings.add(parser.known_str().ok()?),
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
            (_, Self::Unknown) | (Self::Text(_), Self::Leaf(DataType::Date | DataType::Timestamp)) => {}
            (Self::Unknown, other) | (Self::Leaf(DataType::Date | DataType::Timestamp), other @ Self::Text(_)) => {
                *self = other;
            }
            (Self::Text(own), Self::Text(other)) => own.merge(*other),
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
            Self::Unknown | Self::Leaf(_) | Self::Text(_) => 1,
            Self::List(part) | Self::Map(part) => part.size(),
            Self::Record(members) => 1 + members.iter().map(|(_, member)| member.size()).sum::<usize>(),
        }
    }

    /// Returns a structure for later values, which can be merged into this one. It skips the strings that are settled.
    pub fn blank(&self) -> Self {
        match self {
            Self::Text(strings) if !strings.is_settled() => Self::Text(Box::default()),
            Self::Unknown | Self::Leaf(_) | Self::Text(_) => self.clone(),
            Self::List(item) => Self::List(Box::new(item.blank())),
            Self::Map(value) => Self::Map(Box::new(value.blank())),
            Self::Record(members) => Self::Record(members.iter().map(|(key, it)| (key.clone(), it.blank())).collect()),
        }
    }

    pub fn data_type(&self) -> DataType {
        let shape = match self {
            Self::Unknown => return DataType::Json,
            Self::Text(_) => return DataType::Text,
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
    let mut strings = Strings::default();
    strings.add(text).map_or_else(|| Structure::Text(Box::new(strings)), Structure::Leaf)
}

fn common_leaf(a: DataType, b: DataType) -> DataType {
    use DataType::{Date, Float, Int, Numeric, Timestamp};

    match (a, b) {
        _ if a == b => a,
        (Int | Numeric, Int | Numeric) => Numeric,
        (Int | Numeric | Float, Int | Numeric | Float) => Float,
        (Date | Timestamp, Date | Timestamp) => Timestamp,
        _ => DataType::Json,
    }
}
