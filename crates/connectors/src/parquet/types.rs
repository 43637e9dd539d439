//! Finds the column types that hold the values of a Parquet schema, and the paths into its structs.

use parquet::basic::{ConvertedType as Converted, LogicalType as Logical, Repetition, Type as Physical};
use parquet::schema::types::{Type, TypePtr};
use squall::{Column, DataType, NestedType};
use squall_types::Shape;

/// A top-level column, or a member of a struct.
#[derive(Clone)]
pub(super) struct Place {
    /// The name by which a field's `path` selects it.
    pub path: String,
    pub column: usize,
    /// The names of the members, from the column down.
    pub keys: Vec<String>,
}

/// Returns the top-level columns, followed by the members of their structs.
pub(super) fn places(columns: &[TypePtr]) -> Vec<Place> {
    let root = |(column, kind): (usize, &TypePtr)| Place { path: kind.name().to_owned(), column, keys: Vec::new() };
    let mut places = Vec::from_iter(columns.iter().enumerate().map(root));

    let mut members = Vec::new();
    places.iter().zip(columns).for_each(|(place, kind)| add_members(place, kind, &mut members));
    members.retain(|member| places.iter().all(|column| column.path != member.path));

    places.append(&mut members);
    places
}

fn add_members(parent: &Place, kind: &Type, places: &mut Vec<Place>) {
    let is_struct = kind.is_group() && !is_repeated(kind) && kind.get_basic_info().converted_type() == Converted::NONE;
    if !is_struct || parent.keys.len() >= NestedType::MAX_DEPTH {
        return;
    }

    // A name with a dot or a bracket would be ambiguous in a path.
    for member in kind.get_fields().iter().filter(|member| !member.name().contains(['.', '['])) {
        let mut place = parent.clone();
        place.path.extend([".", member.name()]);
        place.keys.push(member.name().to_owned());

        add_members(&place, member, places);
        places.push(place);
    }
}

fn is_repeated(kind: &Type) -> bool {
    let info = kind.get_basic_info();
    info.has_repetition() && info.repetition() == Repetition::REPEATED
}

/// Returns the type that holds every value of a top-level column, or `None` if it cannot be read.
pub(crate) fn column_type(column: &Type) -> Option<DataType> {
    if column.is_group() || is_repeated(column) {
        return Some(member_type(column, NestedType::MAX_DEPTH).unwrap_or(DataType::Json));
    }
    scalar(column)
}

/// Returns `None` for a type that is too deep, or has a layout that only old writers use.
fn member_type(kind: &Type, depth: usize) -> Option<DataType> {
    let single = match kind.get_basic_info().converted_type() {
        _ if kind.is_group() => DataType::nested(shape(kind, depth.checked_sub(1)?)?).ok()?,
        Converted::UINT_64 => DataType::Numeric,
        _ => scalar(kind)?,
    };

    if is_repeated(kind) { DataType::nested(Shape::List(single)).ok() } else { Some(single) }
}

fn shape(group: &Type, depth: usize) -> Option<Shape> {
    let converted = group.get_basic_info().converted_type();
    if converted == Converted::NONE {
        let member = |kind: &TypePtr| Some(Column::new(kind.name(), member_type(kind, depth)?));
        return group.get_fields().iter().map(member).collect::<Option<_>>().map(Shape::Record);
    }

    let is_standard =
        |entry: &&TypePtr| entry.is_group() && entry.name() != "array" && !entry.name().ends_with("_tuple");
    match (converted, group.get_fields().first().filter(is_standard)?.get_fields()) {
        (Converted::LIST, [item]) => member_type(item, depth).map(Shape::List),
        (Converted::MAP | Converted::MAP_KEY_VALUE, [_, value]) => member_type(value, depth).map(Shape::Map),
        _ => None,
    }
}

fn scalar(column: &Type) -> Option<DataType> {
    let info = column.get_basic_info();

    Some(match (info.converted_type(), info.logical_type_ref(), column.get_physical_type()) {
        (Converted::INTERVAL, ..) => return None,
        (Converted::DECIMAL, ..) if column.get_precision() <= 38 => {
            DataType::Decimal { precision: column.get_precision() as u8, scale: column.get_scale() as u8 }
        }
        (Converted::DATE, ..) => DataType::Date,
        (
            Converted::DECIMAL | Converted::UTF8 | Converted::ENUM | Converted::TIME_MILLIS | Converted::TIME_MICROS,
            ..,
        )
        | (_, Some(Logical::Uuid | Logical::Time(_)), _) => DataType::Text,
        (Converted::TIMESTAMP_MILLIS | Converted::TIMESTAMP_MICROS, ..)
        | (_, Some(Logical::Timestamp(_)), _)
        | (.., Physical::INT96) => DataType::Timestamp,
        (Converted::JSON, ..) => DataType::Json,
        (_, Some(Logical::Float16), _) | (.., Physical::FLOAT | Physical::DOUBLE) => DataType::Float,
        (.., Physical::BOOLEAN) => DataType::Bool,
        (.., Physical::INT32 | Physical::INT64) => DataType::Int,
        (.., Physical::BYTE_ARRAY | Physical::FIXED_LEN_BYTE_ARRAY) => DataType::Bytes,
    })
}
