//! Turns rows into Redis commands.

use redis::{Cmd, Pipeline};
use squall::{Column, DataType, Value};
use squall_formats::EncodeOptions;

use super::RedisSinkOptions;
use crate::broker::{Destination, Payload, find_columns};
use crate::columns::{find_column, split_deleted};
use crate::connector::OptionError;

/// The longest `ttl`. Redis refuses a time that overflows its clock.
const MAX_TTL_MILLIS: u128 = 100 * 365 * 86_400_000;

/// A field of an entry or a hash.
#[derive(Clone)]
struct Field {
    name: String,
    /// The column whose null omits the field.
    column: Option<usize>,
    payload: Payload,
}

#[derive(Clone)]
enum Target {
    Stream {
        fields: Vec<Field>,
        max_len: Option<u64>,
    },
    Hash {
        fields: Vec<Field>,
        /// The fields that an earlier version has written. `None` if the options choose the fields.
        dropped: Option<Vec<String>>,
    },
    SortedSet {
        member: Field,
        score: usize,
    },
}

/// The way rows become commands.
#[derive(Clone)]
pub(super) struct Commands {
    /// The key, or the part of it before the key columns.
    pub name: String,
    key: Destination,
    pub has_key_columns: bool,
    target: Target,
    ttl_millis: Option<u64>,
    /// The column that says whether a row is deleted.
    deleted: Option<usize>,
}

/// Memory that is reused for each row.
#[derive(Default)]
pub(super) struct Buffers {
    key: Vec<u8>,
    value: Vec<u8>,
}

impl Field {
    fn of_column(index: usize, input: &[Column]) -> Result<Self, OptionError> {
        Ok(Self {
            name: input[index].name.clone(),
            column: Some(index),
            payload: Payload::plain(&input[index], input)?,
        })
    }

    /// Returns the field's value, or `None` if it is null.
    fn value<'a>(&self, row: &[Value], buffer: &'a mut Vec<u8>) -> Result<Option<&'a [u8]>, String> {
        if self.column.is_some_and(|column| row[column].is_null()) {
            return Ok(None);
        }
        buffer.clear();
        self.payload.write(row, buffer)?;
        Ok(Some(buffer))
    }
}

fn fields(options: &RedisSinkOptions, input: &[Column]) -> Result<Vec<Field>, OptionError> {
    let payload = Payload::new(&options.encode, &options.value, input)?;
    if let Some(name) = options.payload_field.clone() {
        return Ok(vec![Field { name, column: None, payload }]);
    }
    let mut columns = find_columns("value", &options.value, input)?;
    if columns.is_empty() {
        columns.extend(0..input.len());
    }
    columns.into_iter().map(|column| Field::of_column(column, input)).collect()
}

fn target(options: &RedisSinkOptions, input: &[Column]) -> Result<Target, OptionError> {
    if options.stream.is_some() {
        return Ok(Target::Stream { fields: fields(options, input)?, max_len: options.max_len });
    }
    if options.hash.is_some() {
        let has_all_columns = options.value.is_empty() && options.payload_field.is_none();
        return Ok(Target::Hash { fields: fields(options, input)?, dropped: has_all_columns.then(Vec::new) });
    }
    let (member, score) = (options.member.as_ref().zip(options.score.as_ref()))
        .ok_or_else(|| OptionError::new("sorted_set", "a sorted set needs the options `member` and `score`"))?;
    Ok(Target::SortedSet {
        member: Field::of_column(find_column("member", member, input, &[])?, input)?,
        score: find_column("score", score, input, &[DataType::Int, DataType::Float])?,
    })
}

/// Returns an error for each option that does not fit the others.
fn conflicts(options: &RedisSinkOptions) -> Vec<OptionError> {
    let (is_stream, is_set) = (options.stream.is_some(), options.sorted_set.is_some());
    let has_format = options.encode != EncodeOptions::default();
    let is_valid_ttl = options.ttl.is_none_or(|ttl| (1..=MAX_TTL_MILLIS).contains(&ttl.as_millis()));
    let rules = [
        ("max_len", options.max_len.is_some() && !is_stream, "this option applies only to a `stream`"),
        ("max_len", options.max_len.is_some_and(|it| it == 0 || it > i64::MAX as u64), "set a positive length"),
        ("member", options.member.is_some() && !is_set, "this option applies only to a `sorted_set`"),
        ("score", options.score.is_some() && !is_set, "this option applies only to a `sorted_set`"),
        ("value", !options.value.is_empty() && is_set, "a sorted set has no fields; remove the option"),
        ("payload_field", options.payload_field.is_some() && is_set, "a sorted set has no fields; remove the option"),
        ("format", has_format && options.payload_field.is_none(), "a format needs the option `payload_field`"),
        ("ttl", !is_valid_ttl, "set a time between 1 ms and 100 years"),
    ];
    rules.into_iter().filter(|rule| rule.1).map(|(option, _, message)| OptionError::new(option, message)).collect()
}

impl Commands {
    pub(super) fn new(options: &RedisSinkOptions, input: &[Column]) -> Result<Self, Vec<OptionError>> {
        let names = Vec::from_iter([&options.stream, &options.hash, &options.sorted_set].into_iter().flatten());
        let name = match names[..] {
            [name] if !name.is_empty() => name,
            _ => return Err(vec![OptionError::new("stream", "set one of `stream`, `hash` and `sorted_set` to a key")]),
        };
        let (mut errors, (input, deleted)) = (conflicts(options), split_deleted(input));
        let key = Destination::new(name, b':', &options.key, input).map_err(|error| errors.push(error));
        let target = target(options, input).map_err(|error| errors.push(error));
        let (ttl_millis, has_key_columns) = (options.ttl.map(|ttl| ttl.as_millis() as u64), !options.key.is_empty());
        match (key, target) {
            (Ok(key), Ok(target)) if errors.is_empty() => {
                Ok(Self { name: name.clone(), key, has_key_columns, target, ttl_millis, deleted })
            }
            _ => Err(errors),
        }
    }

    /// Makes each row remove the fields of these former columns from its hash.
    pub(super) fn remove_fields(&mut self, columns: Vec<String>) {
        if let Target::Hash { dropped: Some(dropped), .. } = &mut self.target {
            *dropped = columns;
        }
    }

    /// Returns the key of a row's hash, or its member of the sorted set. Returns `None` if the row has neither.
    pub(super) fn identify<'a>(&self, row: &[Value], buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
        if let Target::SortedSet { member, .. } = &self.target {
            return member.value(row, buffer).ok()?;
        }

        self.key.write(row, buffer, |_, _, _| None).ok()?;
        Some(buffer)
    }

    /// Adds the commands of a row to `pipeline`, or adds none and returns the reason to reject the row.
    pub(super) fn add(&self, row: &[Value], buffers: &mut Buffers, pipeline: &mut Pipeline) -> Result<(), String> {
        let Buffers { key, value: buffer } = buffers;
        let is_deleted = self.deleted.is_some_and(|column| row[column] == Value::Bool(true));
        let row = &row[..self.deleted.unwrap_or(row.len())];
        self.key.write(row, key, |value, text, is_last| {
            // Otherwise two different rows could have the same key.
            let is_ambiguous = !is_last && matches!(value, Value::Str(_) | Value::Bytes(_)) && text.contains(&b':');
            is_ambiguous.then_some("contain `:`, unless it is the last")
        })?;
        let command = |name: &str| {
            let mut command = Cmd::with_capacity(16, 256);
            command.arg(name).arg(&key[..]);
            command
        };
        match &self.target {
            Target::Stream { fields, max_len } => {
                let mut add = command("XADD");
                if let Some(max_len) = max_len {
                    add.arg("MAXLEN").arg("~").arg(max_len);
                }
                if add_fields(add.arg("*"), fields, row, buffer)?.len() == fields.len() {
                    return Err("all values are null, but a stream entry needs a field".to_owned());
                }
                pipeline.add_command(add);
            }
            Target::Hash { .. } if is_deleted => _ = pipeline.add_command(command("DEL")),
            Target::Hash { fields, dropped } => {
                let mut set = command("HSET");
                let nulls = add_fields(&mut set, fields, row, buffer)?;
                if nulls.len() < fields.len() {
                    pipeline.add_command(set);
                }
                if !nulls.is_empty() {
                    pipeline.add_command(command("HDEL")).arg(nulls);
                }
                if let Some(dropped) = dropped.as_ref().filter(|it| !it.is_empty()) {
                    pipeline.add_command(command("HDEL")).arg(dropped);
                }
            }
            Target::SortedSet { member, score } => {
                let member = member.value(row, buffer)?.ok_or("the member must not be null")?;
                match row[*score] {
                    _ if is_deleted => pipeline.add_command(command("ZREM")).arg(member),
                    Value::Null => pipeline.add_command(command("ZREM")).arg(member),
                    Value::Int(score) => pipeline.add_command(command("ZADD")).arg(score).arg(member),
                    Value::Float(score) if !score.is_nan() => {
                        pipeline.add_command(command("ZADD")).arg(score).arg(member)
                    }
                    ref wide @ Value::Bytes(_) if wide.as_f64().is_some() => {
                        pipeline.add_command(command("ZADD")).arg(wide.to_string()).arg(member)
                    }
                    _ => return Err("the score is not a number".to_owned()),
                };
            }
        }
        if let Some(ttl) = self.ttl_millis {
            pipeline.add_command(command("PEXPIRE")).arg(ttl);
        }
        Ok(())
    }
}

/// Appends the name and the value of each field that is not null, and returns the names of the others.
fn add_fields<'a>(
    command: &mut Cmd,
    fields: &'a [Field],
    row: &[Value],
    buffer: &mut Vec<u8>,
) -> Result<Vec<&'a str>, String> {
    let mut nulls = Vec::new();
    for field in fields {
        match field.value(row, buffer)? {
            Some(value) => _ = command.arg(&field.name).arg(value),
            None => nulls.push(field.name.as_str()),
        }
    }
    Ok(nulls)
}
