//! Validates decoding options and compiles them into the plan that decoders share.

use std::sync::Arc;

use encoding_rs::Encoding;
use jiff::tz::TimeZone;
use squall::DataType;
use squall_component::source::Precompute;
use squall_types::{MAX_JSON_MEMORY, json_memory};

use super::coverage::Coverage;
use super::csv::Header;
use super::debezium::{self, Decimals};
use super::inspect::Inspection;
use super::json::{self, Node};
use super::local_time::LocalTimes;
use super::presence::Presence;
use super::{Filter, Pushdown, RangeFilter};
use crate::convert::number::Places;
use crate::convert::{Converter, time};
use crate::dialect::{Dialect, Quoting};
use crate::pattern::Pattern;
use crate::schema::{self, Schemas, Selection};
use crate::{DecodeOptions, Field, FieldType, Fields, Format, FormatError, Size, SourceOptions, options};

pub(crate) struct Plan {
    pub format: Format,
    /// Whether neither the options nor the source's path chose the format.
    pub is_default_format: bool,
    pub delimiter: Option<u8>,
    pub quoting: Quoting,
    /// The keys that lead to a wrapped JSON array. Empty without the `records` option.
    pub records: Vec<String>,
    pub encoding: Option<&'static Encoding>,
    pub max_record_size: usize,
    pub names: Vec<String>,
    /// The alternative paths or column names of each field.
    pub paths: Vec<Vec<String>>,
    /// The `columns` option.
    pub columns: Vec<String>,
    pub skip_rows: u32,
    pub skip_rows_after_header: u32,
    pub presence: Presence,
    /// The fields seen in all messages.
    pub(super) messages: Coverage,
    /// Set if a used field can hold a local time that occurs twice.
    pub local_times: Option<LocalTimes>,
    /// Whether a used field holds lists or maps.
    pub has_trees: bool,
    /// The schemas of Avro or Protobuf messages.
    pub(super) schemas: Option<Schemas>,
    /// The parts of an Avro or Protobuf message that the fields need.
    pub(super) selection: Selection,
    /// The alternative paths of each field, split into keys.
    pub(super) split_paths: Vec<Vec<Vec<String>>>,
    /// Set if the format is `regex`.
    pub(super) pattern: Option<Pattern>,
    pub(super) has_registry: bool,
    /// Whether a record that other options or schemas would make readable is held, instead of rejected.
    pub(super) holds: bool,
    pub(super) decimals: Decimals,
    /// The declared fields of the key, if rows end with a change.
    pub(super) key: Option<Vec<usize>>,
    /// Whether a row is identified by all its fields, which may be null.
    pub(super) is_keyless: bool,
    /// Whether the rows come from several tables, which a truncation cannot tell apart.
    pub(super) has_several_tables: bool,
    pub(super) converters: Vec<Converter>,
    /// The column order of CSV messages, which have no header.
    pub(super) message_header: Header,
    pub(super) tree: Node,
    /// The slots in `tree` of each field.
    pub(super) slots: Vec<Vec<usize>>,
    pub(super) slot_count: usize,
    /// The slots of the fields whose absence causes a warning.
    pub(super) watched_slots: Vec<usize>,
    /// The fields that are converted before the filter runs.
    pub(super) early: Vec<usize>,
    /// The used fields that come from the names of folders, with their keys.
    pub(super) folders: Vec<(usize, String)>,
    /// The other used fields.
    pub(super) late: Vec<usize>,
    /// The text fields that may not be converted. Their JSON type is checked anyway, because that is cheap.
    pub(super) skipped_text: Vec<usize>,
    pub(super) filter: Option<Filter>,
    pub(super) ranges: Option<RangeFilter>,
    /// The columns that the filter reads, and the event time.
    pub(super) tested: Vec<usize>,
    /// The fields that are converted only to find invalid values.
    pub(super) only_checked: Vec<usize>,
    pub(super) precompute: Option<Arc<dyn Precompute>>,
    pub(super) event_time: Option<usize>,
    pub(super) inspection: Option<Inspection>,
}

/// Decides which fields are converted, and when.
struct Usage<'a> {
    pushdown: &'a Pushdown,
    tested: Vec<usize>,
    required: Vec<usize>,
}

impl<'a> Usage<'a> {
    fn new(pushdown: &'a Pushdown, converters: &[Converter]) -> Self {
        let filtered = pushdown.filter.iter().flat_map(|(columns, _)| columns).copied();
        let required = (0..converters.len()).filter(|field| converters[*field].required).collect();
        Self { pushdown, tested: filtered.chain(pushdown.event_time).collect(), required }
    }

    fn is_read(&self, field: usize) -> bool {
        self.tested.contains(&field)
            || self.required.contains(&field)
            || self.pushdown.used.as_ref().is_none_or(|used| used.contains(&field))
    }

    fn is_converted(&self, field: usize) -> bool {
        self.is_read(field) || self.pushdown.checked.contains(&field)
    }

    /// Returns `true` if the field is converted even if the filter drops its record.
    fn is_early(&self, field: usize) -> bool {
        self.tested.contains(&field) || (self.pushdown.filter.is_some() && self.pushdown.checked.contains(&field))
    }
}

impl Plan {
    pub fn new(
        options: &DecodeOptions,
        source: SourceOptions<'_>,
        pushdown: &Pushdown,
    ) -> Result<Self, Vec<FormatError>> {
        let (format, fields) = (options.format.unwrap_or_default(), options.effective_fields());
        let mut errors = check(options, source, &fields);
        let delimiter = valid(options::delimiter(options.delimiter, format), &mut errors).flatten();
        let quoting = valid(Quoting::new(options), &mut errors).unwrap_or_default();
        let records = valid(records(options.records.as_deref(), format), &mut errors).unwrap_or_default();
        let zone = valid(zone(options), &mut errors).flatten();
        let encoding = valid(options.encoding.as_deref().map(encoding).transpose(), &mut errors).flatten();
        let schemas = valid(schema::open(options, source.registry, source.has_messages), &mut errors).flatten();
        let pattern = valid(Pattern::new(options, &fields), &mut errors).flatten();
        let key = valid(key(source, format, &fields), &mut errors).flatten();
        if !errors.is_empty() {
            return Err(errors);
        }

        let split_paths: Vec<_> = fields.iter().map(split_paths).collect();
        let (tree, slots, slot_count) = paths_tree(&fields, &split_paths);
        let paths: Vec<Vec<String>> = fields.iter().map(alternatives).collect();
        let converters: Vec<Converter> =
            fields.iter().map(|(_, field)| converter(field, options, zone.as_ref(), pattern.as_ref())).collect();
        let usage = Usage::new(pushdown, &converters);
        let is_used = |field: &usize| usage.is_converted(*field);
        let used_of = |data_type| Vec::from_iter(of_type(&converters, data_type).filter(is_used));
        let local_times =
            zone.and_then(|zone| LocalTimes::new(zone, used_of(DataType::Timestamp), pushdown.event_time));
        // The times of rows that the filter drops are part of the input's order too.
        let is_early =
            |field: &usize| usage.is_early(*field) || local_times.as_ref().is_some_and(|it| it.fields.contains(field));
        let may_be_skipped = |field: &usize| !is_early(field) && (pushdown.filter.is_some() || !is_used(field));
        let skipped_text = of_type(&converters, DataType::Text).filter(may_be_skipped).collect();
        let (folders, in_records) = by_origin(&fields, is_used);
        let (early, late) = in_records.into_iter().partition(is_early);
        let presence = presence(&fields, &paths, source);
        let key_fields = if source.is_keyless { (0..paths.len()).collect() } else { key.clone().unwrap_or_default() };
        Ok(Self {
            format,
            is_default_format: options.format.is_none(),
            delimiter,
            quoting,
            records,
            encoding: encoding.filter(|&it| it != encoding_rs::UTF_8),
            max_record_size: options.max_record_size.0 as usize,
            names: fields.iter().map(|(name, _)| name.to_owned()).collect(),
            columns: options.columns.clone(),
            skip_rows: options.skip_rows.unwrap_or(0),
            skip_rows_after_header: options.skip_rows_after_header.unwrap_or(0),
            watched_slots: presence.watched().flat_map(|field| &slots[field]).copied().collect(),
            presence,
            messages: Coverage::of_messages(),
            local_times,
            has_trees: !used_of(DataType::Json).is_empty() || converters.iter().any(has_parts),
            schemas,
            selection: selection(format, &split_paths, &key_fields),
            decimals: Decimals::new(options.decimal_encoding, source.holds, &converters, &split_paths, &key_fields),
            holds: source.holds,
            split_paths,
            has_registry: source.registry.is_some(),
            key,
            is_keyless: source.is_keyless,
            has_several_tables: source.has_several_tables,
            pattern,
            converters,
            skipped_text,
            message_header: message_header(quoting.with_delimiter(delimiter.unwrap_or(b',')), options, &paths),
            paths,
            tree,
            slots,
            slot_count,
            early,
            late,
            folders,
            filter: pushdown.filter.as_ref().map(|(_, filter)| filter.clone()),
            ranges: pushdown.ranges.clone(),
            only_checked: pushdown.checked.iter().copied().filter(|field| !usage.is_read(*field)).collect(),
            tested: usage.tested,
            precompute: pushdown.precompute.clone(),
            event_time: pushdown.event_time,
            inspection: None,
        })
    }

    /// Makes the decoders of chunks test each record. `paths` are the input's columns, which flatten `depth` levels.
    pub fn inspect(&mut self, mut inspection: Inspection, paths: &[&str], depth: usize) {
        if self.format == Format::Json {
            inspection.locate(paths, depth, &mut self.tree, &mut self.slot_count);
        }
        self.inspection = Some(inspection);
    }

    /// Returns the number of fields in which rows carry the results of their reader's work.
    pub fn precomputed_width(&self) -> usize {
        self.precompute.as_ref().map_or(0, |work| 1 + work.values())
    }

    /// Estimates the memory that the lists and maps of a record take once it is decoded.
    #[inline]
    pub fn tree_memory(&self, record: &[u8]) -> usize {
        if self.has_trees && record.len() <= self.max_record_size { json_memory(record) } else { 0 }
    }

    /// Returns the reason for rejecting a record over the size limit.
    pub fn too_large(&self) -> String {
        let quotes = if self.format == Format::Csv { "check for an unclosed quote, or " } else { "" };
        format!("the record is larger than {}; {quotes}raise `max_record_size`", Size(self.max_record_size as u64))
    }
}

fn of_type(converters: &[Converter], data_type: DataType) -> impl Iterator<Item = usize> {
    (0..converters.len()).filter(move |field| converters[*field].data_type == data_type)
}

fn has_parts(converter: &Converter) -> bool {
    converter.data_type.item().is_some() || converter.data_type.shape().is_some()
}

fn message_header(dialect: Dialect, options: &DecodeOptions, paths: &[Vec<String>]) -> Header {
    let declared: Vec<String> = paths.iter().map(|paths| paths[0].clone()).collect();
    Header::new(dialect, "", if options.columns.is_empty() { &declared } else { &options.columns }, paths)
}

/// Returns the used fields that come from folders, with their keys, and those that come from records.
fn by_origin(fields: &Fields, is_used: impl Fn(&usize) -> bool) -> (Vec<(usize, String)>, Vec<usize>) {
    let used = || fields.iter().map(|(_, field)| field).enumerate().filter(|(index, _)| is_used(index));
    let folders = used().filter_map(|(index, field)| Some((index, field.folder.clone()?)));
    let others = used().filter(|(_, field)| field.folder.is_none()).map(|(index, _)| index);
    (folders.collect(), others.collect())
}

fn alternatives((name, field): (&str, &Field)) -> Vec<String> {
    if field.path.is_empty() { vec![name.into()] } else { field.path.clone() }
}

/// Returns the value of a valid option, or adds the error to `errors`.
fn valid<T>(result: Result<T, FormatError>, errors: &mut Vec<FormatError>) -> Option<T> {
    result.map_err(|error| errors.push(error)).ok()
}

fn presence(fields: &Fields, paths: &[Vec<String>], source: SourceOptions<'_>) -> Presence {
    // A key's fields are required, or come from the message's key.
    let is_key = |name: &str| source.key.is_some_and(|key| key.iter().any(|it| it == name));
    let named = fields.iter().zip(paths);
    Presence::new(named.map(|((name, field), paths)| {
        (name, field, &paths[..], field.required.is_some() || field.folder.is_some() || is_key(name))
    }))
}

/// Validates the source's option `key`, and returns its declared fields.
fn key(source: SourceOptions<'_>, format: Format, fields: &Fields) -> Result<Option<Vec<usize>>, FormatError> {
    let (option, message) = match (source.key, format.is_debezium()) {
        (_, false) if source.is_keyless => ("keyless", "`keyless` applies only to Debezium's formats; remove it"),
        (Some([_, ..]), true) if source.is_keyless => ("keyless", "a table with a `key` is not `keyless`; remove one"),
        (_, true) if source.is_keyless => return Ok(Some(Vec::new())),
        (None | Some([]), false) => return Ok(None),
        (None, true) => {
            ("format", "this source cannot read change events; use a file or a broker, or read them as JSON")
        }
        (Some([]), true) if source.has_message_keys => {
            ("format", "this format needs `key`; list the columns of the table's primary key, or set `keyless = true`")
        }
        (Some([]), true) => ("format", "this format needs `key`; list the columns of the table's primary key"),
        (Some(_), false) if !source.has_message_keys => {
            ("key", "`key` applies only to change events; remove it, or set `format = \"debezium-json\"`")
        }
        (Some(key), _) => {
            let index = |name: &String| fields.iter().position(|(other, _)| other == name);
            return Ok(Some(key.iter().filter_map(index).collect()));
        }
    };
    Err(FormatError::new(option, message))
}

fn converter(field: &Field, options: &DecodeOptions, zone: Option<&TimeZone>, pattern: Option<&Pattern>) -> Converter {
    let data_type = if field.verbatim { DataType::Json } else { field.kind.into() };
    let ready_format = pattern.and_then(Pattern::time_format).filter(|_| data_type == DataType::Timestamp);
    let is_number = matches!(
        data_type.item().unwrap_or(data_type),
        DataType::Int | DataType::Float | DataType::Numeric | DataType::Decimal { .. }
    );
    Converter {
        data_type,
        format: field.format.clone().or(ready_format.map(str::to_owned)),
        unit: field.unit,
        // A date is the same in every zone.
        zone: zone.filter(|_| data_type.item().unwrap_or(data_type) != DataType::Date).cloned(),
        decimal: options.decimal_separator,
        null_values: [&options.null_values[..], &field.null_values].concat(),
        required: field.required == Some(true),
        rejects_codes: is_number && field.leading_zeros == Some(false),
        places: if field.round { Places::Rounded } else { Places::Exact },
        ignores_case: field.ignore_case,
        is_lenient: field.null_if_invalid,
        max_memory: MAX_JSON_MEMORY.max((options.max_record_size.0 as usize).saturating_mul(4)),
    }
}

fn split_paths((name, field): (&str, &Field)) -> Vec<Vec<String>> {
    let own = field.path.is_empty().then(|| vec![name.to_owned()]);
    field.path.iter().filter_map(|path| json::parse_path(path)).chain(own).collect()
}

/// Returns the tree of the fields' JSON paths, the slots of each field, and the number of slots.
fn paths_tree(fields: &Fields, paths: &[Vec<Vec<String>>]) -> (Node, Vec<Vec<usize>>, usize) {
    let mut tree = Node::default();
    let mut slot_count = 0;
    let mut slots = Vec::new();
    for ((_, field), paths) in fields.iter().zip(paths) {
        let mut own = Vec::from_iter(paths.iter().map(|keys| tree.insert(keys, &mut slot_count)));
        if field.ignore_case {
            let split = paths.iter().filter_map(|keys| keys.split_first());
            own.extend(split.map(|(first, rest)| tree.insert_any_case(first, rest, &mut slot_count)));
        }
        slots.push(own);
    }
    (tree, slots, slot_count)
}

fn selection(format: Format, fields: &[Vec<Vec<String>>], key: &[usize]) -> Selection {
    if format.is_debezium() {
        return debezium::selection(fields, key);
    }

    let mut selection = Selection::default();
    fields.iter().flatten().for_each(|path| selection.insert(path));
    selection
}

fn records(path: Option<&str>, format: Format) -> Result<Vec<String>, FormatError> {
    let Some(path) = path else { return Ok(Vec::new()) };
    if format != Format::Json {
        return Err(FormatError::new("records", "`records` applies only to JSON; remove it"));
    }
    let invalid = || FormatError::new("records", format!("invalid `records` {path:?}; write it like `result.items`"));
    json::parse_path(path).ok_or_else(invalid)
}

fn zone(options: &DecodeOptions) -> Result<Option<TimeZone>, FormatError> {
    options.timezone.as_deref().map(time::zone).transpose().map_err(|reason| FormatError::new("timezone", reason))
}

pub(crate) fn encoding(label: &str) -> Result<&'static Encoding, FormatError> {
    let label = if label.eq_ignore_ascii_case("latin-1") { "latin1" } else { label };
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or_else(|| {
        let examples = "\"windows-1252\", \"utf-16le\" or \"shift_jis\"";
        FormatError::new("encoding", format!("unknown encoding {label:?}; use a name such as {examples}"))
    })
}

fn check(options: &DecodeOptions, source: SourceOptions<'_>, fields: &Fields) -> Vec<FormatError> {
    let format = options.format.unwrap_or_default();
    let mut errors = Vec::new();
    let mut require = |holds: bool, key: &str, message: &str| {
        if !holds {
            errors.push(FormatError::new(key, message));
        }
    };
    let kinds: Vec<FieldType> = fields.iter().map(|(_, field)| field.kind).collect();
    let example = "no fields are declared; add them, such as `fields = { device = \"text\", temp = \"float\" }`";
    // A pattern without groups has its own error.
    let has_groups = format == Format::Regex && options.pattern.as_deref() != Some(crate::pattern::logfmt::NAME);
    require(!kinds.is_empty() || has_groups, "fields", example);
    require(format != Format::Text || kinds.len() == 1, "fields", "the text format has one field; declare only one");
    let one_bytes = "the bytes format has one field; declare only one, of type bytes";
    require(format != Format::Bytes || kinds == [FieldType::Bytes], "fields", one_bytes);
    let no_encoding = "the bytes format has no encoding; remove `encoding` or set `format = \"text\"`";
    require(format != Format::Bytes || options.encoding.is_none(), "encoding", no_encoding);
    let separator = "`decimal_separator` must be \".\" or \",\"";
    require(matches!(options.decimal_separator, None | Some('.' | ',')), "decimal_separator", separator);
    let only_debezium = "`decimal_encoding` applies only to debezium-json; remove it";
    require(format == Format::DebeziumJson || options.decimal_encoding.is_none(), "decimal_encoding", only_debezium);
    let size = "`max_record_size` must be between 1B and 1GiB";
    require((1..=1 << 30).contains(&options.max_record_size.0), "max_record_size", size);
    let has_folders = !(source.has_messages || format.is_debezium() || matches!(format, Format::Text | Format::Bytes));
    let only_files = "`folder` applies only to files of JSON, CSV, logs, Avro or Parquet; remove it";
    require(has_folders || fields.iter().all(|(_, field)| field.folder.is_none()), "fields", only_files);
    for (key, rows) in [("skip_rows", options.skip_rows), ("skip_rows_after_header", options.skip_rows_after_header)] {
        let is_csv_file = format == Format::Csv && !source.has_messages;
        require(rows.is_none() || is_csv_file, key, &format!("`{key}` applies only to CSV files; remove it"));
    }
    errors.extend((format == Format::Parquet).then(options::no_parquet));
    if format != Format::Csv && !options.columns.is_empty() {
        errors.push(options::csv_only("columns"));
    }
    for (at, (name, field)) in fields.iter().enumerate() {
        let problem = if fields.iter().take(at).any(|(other, _)| other == name) {
            Err("the name is declared twice".to_owned())
        } else {
            check_field(field, format)
        };
        if let Err(problem) = problem {
            errors.push(FormatError::new("fields", format!("field `{name}`: {problem}")));
        }
    }
    errors
}

fn check_field(field: &Field, format: Format) -> Result<(), String> {
    let data_type = DataType::from(field.kind);
    let is_nested = data_type.shape().is_some();
    if field.verbatim && !is_nested {
        return Err("`verbatim` applies only to nested types; remove it".to_owned());
    }
    if data_type.item().unwrap_or(data_type).base() != DataType::Timestamp
        && (!is_nested || field.verbatim)
        && (field.format.is_some() || field.unit.is_some())
    {
        return Err("`format` and `unit` apply only to timestamps and dates; remove them or change the type".to_owned());
    }
    if field.folder.is_some() && !field.path.is_empty() {
        return Err("a field has either a `folder` or a `path`; remove one".to_owned());
    }
    let can_be_lenient = matches!(format, Format::Json | Format::Csv) || format.is_debezium();
    if field.null_if_invalid && (field.required == Some(true) || !can_be_lenient) {
        return Err(
            "`null_if_invalid` applies only to a field of JSON, CSV or Debezium that is not `required`".to_owned()
        );
    }
    if field.ignore_case && format != Format::Json {
        return Err("`ignore_case` applies only to JSON; remove it".to_owned());
    }
    if let Some(pattern) = &field.format {
        time::check_format(pattern).map_err(|error| {
            format!("invalid `format` {pattern:?}: {error}; write a whole date, such as \"%d/%m/%Y %H:%M\"")
        })?;
    }
    let is_invalid = |path: &&String| json::parse_path(path).is_none_or(|keys| keys.len() > squall_types::MAX_DEPTH);
    match (format, field.path.iter().find(is_invalid)) {
        (Format::Json | Format::DebeziumJson | Format::DebeziumAvro | Format::Avro | Format::Protobuf, Some(path)) => {
            Err(format!("invalid `path` {path:?}; write it like `user.name` or `tags[0]`"))
        }
        (Format::Text | Format::Bytes, _) if !field.path.is_empty() => {
            Err("this format has one field, so `path` has no effect; remove it".to_owned())
        }
        _ => Ok(()),
    }
}
