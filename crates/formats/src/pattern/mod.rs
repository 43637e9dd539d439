//! The `regex` format, which finds fields in a line of text by the named groups of a pattern.

pub(crate) mod logfmt;
pub(crate) mod ready;

use regex::{CaptureLocations, Regex, RegexBuilder};
use squall_types::nearest;

use self::ready::Ready;
use crate::error::quote;
use crate::{DecodeOptions, FieldType, Fields, Format, FormatError};

const MAX_PATTERN_BYTES: usize = 16 << 10;
/// The limit on a compiled pattern. The time to match a record is at most proportional to this and the record's size.
const MAX_COMPILED_BYTES: usize = 10 << 20;

/// A compiled `pattern` option.
pub(crate) enum Pattern {
    Groups(Groups),
    Logfmt,
}

/// Regular expressions that are tried in order.
pub(crate) struct Groups {
    regexes: Vec<Regex>,
    /// For each expression and each field, the indexes of the groups that may hold the field.
    indexes: Vec<Vec<Vec<usize>>>,
    pub ready: Option<&'static Ready>,
}

/// The groups of the last record that matched. Each decoder has its own.
#[derive(Default)]
pub(crate) struct Captures {
    locations: Vec<CaptureLocations>,
    matched: usize,
}

fn invalid(message: impl Into<String>) -> FormatError {
    FormatError::new("pattern", message)
}

fn ready_names() -> impl Iterator<Item = &'static str> {
    ready::ALL.iter().flat_map(|ready| ready.names).copied().chain([logfmt::NAME])
}

fn help() -> String {
    let names: Vec<String> = ready_names().map(|name| format!("{name:?}")).collect();
    format!("write named groups, such as '(?<level>\\w+): (?<message>.*)', or use one of {}", names.join(", "))
}

fn compile(pattern: &str) -> Result<Regex, FormatError> {
    if pattern.len() > MAX_PATTERN_BYTES {
        return Err(invalid(format!("`pattern` is longer than {} KiB; shorten it", MAX_PATTERN_BYTES >> 10)));
    }
    let regex = RegexBuilder::new(pattern).size_limit(MAX_COMPILED_BYTES).build().map_err(|error| {
        // A syntax error draws the pattern on several lines, and ends with the cause.
        let text = error.to_string();
        let cause = text.rsplit_once("error: ").map_or(&*text, |(_, cause)| cause);
        invalid(format!("`pattern` is not a valid regular expression: {cause}"))
    })?;
    if regex.capture_names().flatten().next().is_some() {
        return Ok(regex);
    }
    Err(invalid(match nearest(pattern, ready_names()) {
        Some(name) => format!("unknown pattern {}; did you mean {name:?}?", quote(pattern)),
        None => format!("`pattern` has no named group; {}", help()),
    }))
}

/// Returns the fields of a source that declares none: a ready pattern's fields, or a text field for each group.
pub(crate) fn default_fields(pattern: &str) -> Fields {
    match (ready::find(pattern), compile(pattern)) {
        (Some(ready), _) => ready.fields(),
        (None, Ok(regex)) => {
            regex.capture_names().flatten().fold(Fields::new(), |all, name| all.with(name, FieldType::Text))
        }
        (None, Err(_)) => Fields::new(),
    }
}

impl Pattern {
    /// Validates the options. Returns `None` if they have another format.
    pub fn new(options: &DecodeOptions, fields: &Fields) -> Result<Option<Self>, FormatError> {
        let pattern = match (options.format == Some(Format::Regex), options.pattern.as_deref()) {
            (false, None) => return Ok(None),
            (false, Some(_)) => {
                return Err(invalid("`pattern` applies only to the regex format; set `format = \"regex\"`"));
            }
            (true, None) => {
                return Err(FormatError::new("format", format!("the regex format needs a `pattern`; {}", help())));
            }
            (true, Some(logfmt::NAME)) => return Ok(Some(Self::Logfmt)),
            (true, Some(pattern)) => pattern,
        };
        let ready = ready::find(pattern);
        let regexes =
            ready.map_or_else(|| compile(pattern).map(|regex| vec![regex]), |it| Ok(it.regexes().to_vec()))?;
        let mut indexes = vec![Vec::new(); regexes.len()];
        for (name, field) in fields.iter() {
            let own = [name.to_owned()];
            let wanted = if field.path.is_empty() { &own[..] } else { &field.path[..] };
            let groups = || regexes.iter().flat_map(|regex| regex.capture_names().flatten());
            if let Some(missing) =
                wanted.iter().find(|wanted| field.folder.is_none() && groups().all(|group| group != wanted.as_str()))
            {
                let known = Vec::from_iter(std::collections::BTreeSet::from_iter(groups())).join(", ");
                let message = format!("field `{name}`: the pattern has no group {}; it has {known}", quote(missing));
                return Err(FormatError::new("fields", message));
            }
            for (regex, indexes) in regexes.iter().zip(&mut indexes) {
                let index = |name: &String| regex.capture_names().position(|group| group == Some(name.as_str()));
                indexes.push(wanted.iter().filter_map(index).collect());
            }
        }
        Ok(Some(Self::Groups(Groups { regexes, indexes, ready })))
    }

    /// Returns the `strptime` format of the timestamps of a ready pattern.
    pub fn time_format(&self) -> Option<&'static str> {
        match self {
            Self::Groups(groups) => groups.ready?.time_format,
            Self::Logfmt => None,
        }
    }
}

impl Groups {
    /// Fills `captures` from the first expression that matches. The error is the reason for rejecting the record.
    pub fn find(&self, text: &str, captures: &mut Captures) -> Result<(), String> {
        if captures.locations.is_empty() {
            captures.locations = self.regexes.iter().map(Regex::capture_locations).collect();
        }
        let mut attempts = self.regexes.iter().zip(&mut captures.locations);
        let matched = attempts.position(|(regex, locations)| regex.captures_read(locations, text).is_some());
        captures.matched = matched.ok_or_else(|| match self.ready {
            Some(ready) => format!("the line is not {}; for another layout, set `pattern` to a regex", ready.subject),
            None => "the line does not match `pattern`".to_owned(),
        })?;
        Ok(())
    }

    /// Returns the first group of a field that is not empty, after [`find`](Self::find) has succeeded for `text`.
    pub fn get<'a>(&self, text: &'a str, captures: &Captures, field: usize) -> Option<&'a str> {
        let (locations, indexes) = (&captures.locations[captures.matched], &self.indexes[captures.matched][field]);
        let mut ranges = indexes.iter().filter_map(|&index| locations.get(index));
        ranges.find(|(start, end)| start < end).and_then(|(start, end)| text.get(start..end))
    }
}
