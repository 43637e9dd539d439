//! The form of an Avro schema that the reader follows. Its names are resolved, so reading looks none up.

use std::collections::HashMap;

use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, Name, ResolvedSchema, UuidSchema};
use squall::Str;

/// The encoding of all values of a schema.
pub(super) struct Layout {
    pub root: Node,
    /// The records, enums and fixed types, by the index in [`Node::Named`].
    pub named: Vec<Node>,
}

/// The encoding of one type.
pub(super) enum Node {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    Bytes(Length),
    Enum(Vec<Str>),
    Decimal(Length, i64),
    /// A decimal that holds its own scale.
    BigDecimal,
    UuidText,
    UuidBytes(Length),
    Duration(usize),
    Date,
    TimeOfDay(Unit),
    Timestamp(Unit),
    LocalTimestamp(Unit),
    Array(Box<Self>),
    Map(Box<Self>),
    Union(Vec<Self>),
    Record(Vec<(Str, Self)>),
    Named(usize),
}

/// The place that has the number of bytes of a value.
#[derive(Clone, Copy)]
pub(super) enum Length {
    InData,
    Fixed(usize),
}

#[derive(Clone, Copy)]
pub(super) enum Unit {
    Millis,
    Micros,
    Nanos,
}

impl Unit {
    /// Converts a count to microseconds, rounding down.
    pub fn micros(self, count: i64) -> i128 {
        match self {
            Self::Millis => i128::from(count) * 1_000,
            Self::Micros => count.into(),
            Self::Nanos => count.div_euclid(1_000).into(),
        }
    }
}

impl Layout {
    pub fn new(root: &Schema, resolved: &ResolvedSchema<'_>) -> Result<Self, String> {
        // Each named type is translated on its own, so a long chain of them does not deepen the recursion.
        let definitions = Vec::from_iter(resolved.get_names());
        let indexes = Indexes(definitions.iter().map(|(name, _)| *name).zip(0..).collect());

        let mut named = Vec::new();
        for (name, schema) in definitions {
            named.push(indexes.definition(schema, name.namespace())?);
        }
        Ok(Self { root: indexes.node(root, None)?, named })
    }

    /// Returns the definition of a named type, or else the node itself.
    #[inline]
    pub fn defined<'a>(&'a self, node: &'a Node) -> &'a Node {
        if let Node::Named(index) = node { &self.named[*index] } else { node }
    }

    /// Returns `true` if a value of this type can become a list or a record.
    pub fn can_nest(&self, node: &Node) -> bool {
        match self.defined(node) {
            Node::Array(_) | Node::Map(_) | Node::Record(_) | Node::Duration(_) => true,
            Node::Union(branches) => branches.iter().any(|branch| self.can_nest(branch)),
            _ => false,
        }
    }
}

/// The index of each named type.
struct Indexes<'a>(HashMap<&'a Name, usize>);

impl Indexes<'_> {
    fn named(&self, name: &Name, namespace: Option<&str>) -> Result<Node, String> {
        let name = name.fully_qualified_name(namespace);
        let index = self.0.get(&*name).ok_or_else(|| format!("the type {name} is not defined"))?;
        Ok(Node::Named(*index))
    }

    fn node(&self, schema: &Schema, namespace: Option<&str>) -> Result<Node, String> {
        match schema {
            Schema::Record(record) => self.named(&record.name, namespace),
            _ => self.definition(schema, namespace),
        }
    }

    fn definition(&self, schema: &Schema, namespace: Option<&str>) -> Result<Node, String> {
        Ok(match schema {
            Schema::Null => Node::Null,
            Schema::Boolean => Node::Boolean,
            Schema::Int => Node::Int,
            Schema::Long => Node::Long,
            Schema::Float => Node::Float,
            Schema::Double => Node::Double,
            Schema::String => Node::String,
            Schema::Bytes => Node::Bytes(Length::InData),
            Schema::Fixed(fixed) => Node::Bytes(Length::Fixed(fixed.size)),
            Schema::Enum(it) => Node::Enum(it.symbols.iter().map(|symbol| Str::new(symbol)).collect()),
            Schema::Decimal(decimal) => {
                let length = match &decimal.inner {
                    InnerDecimalSchema::Bytes => Length::InData,
                    InnerDecimalSchema::Fixed(fixed) => Length::Fixed(fixed.size),
                };
                Node::Decimal(length, i64::try_from(decimal.scale).unwrap_or(i64::MAX))
            }
            Schema::BigDecimal => Node::BigDecimal,
            Schema::Uuid(UuidSchema::String) => Node::UuidText,
            Schema::Uuid(UuidSchema::Bytes) => Node::UuidBytes(Length::InData),
            Schema::Uuid(UuidSchema::Fixed(fixed)) => Node::UuidBytes(Length::Fixed(fixed.size)),
            Schema::Duration(fixed) => Node::Duration(fixed.size),
            Schema::Date => Node::Date,
            Schema::TimeMillis => Node::TimeOfDay(Unit::Millis),
            Schema::TimeMicros => Node::TimeOfDay(Unit::Micros),
            Schema::TimestampMillis => Node::Timestamp(Unit::Millis),
            Schema::TimestampMicros => Node::Timestamp(Unit::Micros),
            Schema::TimestampNanos => Node::Timestamp(Unit::Nanos),
            Schema::LocalTimestampMillis => Node::LocalTimestamp(Unit::Millis),
            Schema::LocalTimestampMicros => Node::LocalTimestamp(Unit::Micros),
            Schema::LocalTimestampNanos => Node::LocalTimestamp(Unit::Nanos),
            Schema::Array(array) => Node::Array(Box::new(self.node(&array.items, namespace)?)),
            Schema::Map(map) => Node::Map(Box::new(self.node(&map.types, namespace)?)),
            Schema::Union(union) => {
                let branches = union.variants().iter().map(|branch| self.node(branch, namespace));
                Node::Union(branches.collect::<Result<_, _>>()?)
            }
            Schema::Record(record) => {
                let mut fields = Vec::new();
                for field in &record.fields {
                    fields.push((Str::new(&field.name), self.node(&field.schema, namespace)?));
                }
                Node::Record(fields)
            }
            Schema::Ref { name } => self.named(name, namespace)?,
        })
    }
}
