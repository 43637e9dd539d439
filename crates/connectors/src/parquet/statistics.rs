//! Finds the row groups whose statistics show that a filter drops all their rows.

use parquet::basic::{ConvertedType, SortOrder};
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::statistics::Statistics;
use parquet::schema::types::SchemaDescriptor;
use squall::{DataType, Value};
use squall_formats::{Decoder, RangeFilter};

use super::types::{Place, column_type};
use super::values::{MICROS_PER_DAY, int64, timestamp};

pub(super) struct GroupFilter {
    ranges: RangeFilter,
    /// For each field that is a flat column: the position of that among the file's leaves, and its type.
    leaves: Vec<Option<(usize, DataType)>>,
}

impl GroupFilter {
    /// `selected` has the columns that are read for each field. Returns `None` if a field converts its values, because
    /// that can reject a row that the filter would drop.
    pub fn new(decoder: &Decoder, schema: &SchemaDescriptor, selected: &[Vec<Place>]) -> Option<Self> {
        let ranges = decoder.ranges()?.clone();

        let mut leaves = Vec::new();
        for (field, places) in selected.iter().enumerate() {
            let place = match places.as_slice() {
                [] => {
                    leaves.push(None);
                    continue;
                }
                [place] if place.keys.is_empty() => place,
                _ => return None,
            };

            let root = &schema.root_schema().get_fields()[place.column];
            let data_type = column_type(root).filter(|data_type| decoder.keeps_column(field, *data_type))?;
            let leaf = (0..schema.num_columns()).find(|leaf| schema.get_column_root_idx(*leaf) == place.column);
            let is_comparable = root.is_primitive() && !decoder.has_timezone(field);
            leaves.push(leaf.filter(|_| is_comparable).map(|leaf| (leaf, data_type)));
        }
        Some(Self { ranges, leaves })
    }

    /// Returns `false` if the filter drops all rows of a group.
    pub fn may_pass(&self, group: &RowGroupMetaData) -> bool {
        let of_leaf = |(leaf, data_type): (usize, DataType)| extremes(group.column(leaf), data_type);
        (self.ranges)(&Vec::from_iter(self.leaves.iter().map(|leaf| leaf.and_then(of_leaf))))
    }
}

/// Returns bounds for the values of a column chunk that has no nulls.
fn extremes(chunk: &ColumnChunkMetaData, data_type: DataType) -> Option<[Value; 2]> {
    let statistics = chunk.statistics().filter(|statistics| statistics.null_count_opt() == Some(0))?;
    let column = chunk.column_descr();
    let is_signed = column.sort_order() == SortOrder::SIGNED;

    let bounds = match (statistics, data_type) {
        (Statistics::Int32(it), DataType::Int) if is_signed => {
            [it.min_opt()?, it.max_opt()?].map(|number| Value::Int((*number).into()))
        }
        (Statistics::Int32(it), DataType::Date) => {
            [it.min_opt()?, it.max_opt()?].map(|days| timestamp((*days).into(), MICROS_PER_DAY))
        }
        (Statistics::Int64(it), DataType::Int | DataType::Timestamp) if is_signed => [it.min_opt()?, it.max_opt()?]
            .map(|number| match column.converted_type() {
                ConvertedType::TIMESTAMP_MILLIS => timestamp(*number, 1_000),
                ConvertedType::TIMESTAMP_MICROS => timestamp(*number, 1),
                _ => int64(*number, column.self_type()),
            }),
        // Early writers compared bytes as signed numbers, and stored the results in fields that are now deprecated.
        (Statistics::ByteArray(it), DataType::Text)
            if column.converted_type() == ConvertedType::UTF8 && !statistics.is_min_max_deprecated() =>
        {
            [it.min_opt()?.as_utf8().ok()?.into(), it.max_opt()?.as_utf8().ok()?.into()]
        }
        _ => return None,
    };
    (bounds[0] <= bounds[1]).then_some(bounds)
}
