//! Finds the declared fields in a JSON record without building its values.

use std::ops::Range;

use jiter::{Jiter, Peek};
use squall_types::MAX_DEPTH;

use crate::convert::JsonError;

/// Splits a path into keys and array indexes: `a.b`, `a[0].b`, `a."b.c"`. The path `$` is the whole record.
pub(crate) fn parse_path(path: &str) -> Option<Vec<String>> {
    let mut keys = Vec::new();
    if path == "$" {
        return Some(keys);
    }
    let mut rest = path.strip_prefix("$.").unwrap_or(path);
    loop {
        let (key, tail) = if let Some(quoted) = rest.strip_prefix('"') {
            quoted.split_once('"')?
        } else if let Some(index) = rest.strip_prefix('[') {
            index.split_once(']').filter(|(index, _)| index.parse::<usize>().is_ok())?
        } else {
            Some(rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len()))).filter(|(key, _)| !key.is_empty())?
        };
        keys.push(key.to_owned());
        rest = match tail.as_bytes().first() {
            None => return Some(keys),
            Some(b'.') => &tail[1..],
            Some(b'[') => tail,
            Some(_) => return None,
        };
    }
}

/// Joins keys into a path that [`parse_path`] splits again.
pub(crate) fn format_path(keys: &[String]) -> String {
    let mut path = String::new();
    keys.iter().for_each(|key| push_key(&mut path, key));
    path
}

/// Appends a key to a path.
pub(crate) fn push_key(path: &mut String, key: &str) {
    let dot = if path.is_empty() { "" } else { "." };
    let quote = if key.is_empty() || key == "$" || key.contains(['.', '[']) { "\"" } else { "" };
    path.extend([dot, quote, key, quote]);
}

/// A tree of the paths to find. Each path has a slot, which receives the byte range of its value.
#[derive(Debug, Default)]
pub(super) struct Node {
    key: Box<str>,
    /// The nodes that match a key in any case, if no child matches it exactly.
    any_case: Vec<Node>,
    index: Option<usize>,
    slot: Option<usize>,
    /// The slot for the value if it is not an object.
    pub scalar_slot: Option<usize>,
    /// The slot for the value of any key that has no child.
    pub other_keys_slot: Option<usize>,
    children: Vec<Node>,
}

impl Node {
    /// Adds a path and returns its slot. `slots` counts the slots in use.
    pub fn insert(&mut self, keys: &[String], slots: &mut usize) -> usize {
        *self.descend(keys).slot.get_or_insert_with(|| {
            *slots += 1;
            *slots - 1
        })
    }

    /// Returns the node of a path, which is added if it is new.
    pub fn descend(&mut self, keys: &[String]) -> &mut Self {
        let Some((key, rest)) = keys.split_first() else { return self };
        let at = self.children.iter().position(|child| *child.key == **key).unwrap_or_else(|| {
            self.children.push(Self { key: key.as_str().into(), index: key.parse().ok(), ..Self::default() });
            self.children.len() - 1
        });
        self.children[at].descend(rest)
    }

    /// Like [`insert`](Self::insert), for the other cases of the path's first key.
    pub fn insert_any_case(&mut self, first: &str, rest: &[String], slots: &mut usize) -> usize {
        let at = self.any_case.iter().position(|node| node.key.eq_ignore_ascii_case(first)).unwrap_or_else(|| {
            self.any_case.push(Self { key: first.into(), ..Self::default() });
            self.any_case.len() - 1
        });
        self.any_case[at].insert(rest, slots)
    }

    #[inline]
    fn child(&self, key: &str) -> Option<&Self> {
        let exact = self.children.iter().find(|child| *child.key == *key);
        exact.or_else(|| self.any_case.iter().find(|node| node.key.eq_ignore_ascii_case(key)))
    }

    /// Validates `record` and fills `slots`. The slot of an absent value is empty.
    #[inline]
    pub fn scan(&self, record: &str, slots: &mut [Range<usize>]) -> Result<(), JsonError> {
        slots.fill(0..0);
        let mut parser = Jiter::new(record.as_bytes()).with_allow_inf_nan();
        let peek = parser.peek()?;
        if peek != Peek::Object && self.slot.is_none() && self.children.iter().all(|child| child.index.is_none()) {
            let reason = "expected a JSON object; if the input is not JSON, set `format` to \"csv\" or \"text\"";
            return Err(JsonError::Other(reason.to_owned()));
        }
        self.value(&mut parser, peek, slots, MAX_DEPTH)?;
        Ok(parser.finish()?)
    }

    #[inline(always)]
    fn value(&self, parser: &mut Jiter<'_>, peek: Peek, slots: &mut [Range<usize>], depth: usize) -> Scanned {
        let start = parser.current_index();
        match peek {
            Peek::String => drop(parser.known_bytes()?),
            Peek::Object => self.object(parser, slots, depth)?,
            Peek::Array => self.array(parser, slots, depth)?,
            _ => parser.known_skip(peek)?,
        }
        if let Some(slot) = self.scalar_slot.filter(|_| peek != Peek::Object) {
            slots[slot] = start..parser.current_index();
        }
        if let Some(slot) = self.slot {
            slots[slot] = start..parser.current_index();
        }
        Ok(())
    }

    fn object(&self, parser: &mut Jiter<'_>, slots: &mut [Range<usize>], depth: usize) -> Scanned {
        let depth = depth.checked_sub(1).ok_or(JsonError::TooDeep)?;
        let other = Self { slot: self.other_keys_slot, ..Self::default() };
        let find = |key: &str| self.child(key).unwrap_or(&other);
        let mut next = parser.known_object()?.map(find);
        while let Some(child) = next {
            let peek = parser.peek()?;
            child.value(parser, peek, slots, depth)?;
            next = parser.next_key()?.map(find);
        }
        Ok(())
    }

    fn array(&self, parser: &mut Jiter<'_>, slots: &mut [Range<usize>], depth: usize) -> Scanned {
        let depth = depth.checked_sub(1).ok_or(JsonError::TooDeep)?;
        let other = Self::default();
        let (mut next, mut index) = (parser.known_array()?, 0);
        while let Some(peek) = next {
            let child = self.children.iter().find(|child| child.index == Some(index)).unwrap_or(&other);
            child.value(parser, peek, slots, depth)?;
            (next, index) = (parser.array_step()?, index + 1);
        }
        Ok(())
    }
}

type Scanned = Result<(), JsonError>;

/// Calls `visit` with the keys and the text of each value of an object, descending `depth` levels of objects.
pub(crate) fn leaves(
    object: &str,
    depth: usize,
    keys: &mut Vec<String>,
    visit: &mut dyn FnMut(&[String], &str),
) -> Scanned {
    let mut parser = Jiter::new(object.as_bytes()).with_allow_inf_nan();
    let mut next = parser.next_object()?.map(str::to_owned);
    while let Some(key) = next {
        let peek = parser.peek()?;
        let start = parser.current_index();
        parser.known_skip(peek)?;
        let value = &object[start..parser.current_index()];
        keys.push(key);
        if peek == Peek::Object && depth > 1 {
            leaves(value, depth - 1, keys, visit)?;
        } else {
            visit(keys, value);
        }
        keys.pop();
        next = parser.next_key()?.map(str::to_owned);
    }
    Ok(parser.finish()?)
}

/// The keys of a JSON object, and the text of their values.
pub(super) struct Members<'a>(pub Vec<(String, &'a str)>);

impl<'a> Members<'a> {
    pub fn parse(object: &'a str) -> Result<Self, JsonError> {
        let mut parser = Jiter::new(object.as_bytes()).with_allow_inf_nan();
        let mut members = Vec::new();
        let mut next = parser.next_object()?.map(str::to_owned);
        while let Some(key) = next {
            let peek = parser.peek()?;
            let start = parser.current_index();
            parser.known_skip(peek)?;
            members.push((key, &object[start..parser.current_index()]));
            if members.len() > 4_096 {
                return Err(JsonError::Other("the object has more than 4096 keys".to_owned()));
            }
            next = parser.next_key()?.map(str::to_owned);
        }
        parser.finish()?;
        Ok(Self(members))
    }

    /// Returns a value that is not null.
    pub fn get(&self, key: &str) -> Option<&'a str> {
        self.0.iter().rfind(|(name, _)| name == key).map(|(_, value)| *value).filter(|value| *value != "null")
    }

    /// Like [`get`](Self::get), but falls back to a key in another case.
    pub fn get_any_case(&self, key: &str) -> Option<&'a str> {
        self.get(key).or_else(|| self.get(&self.0.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(key))?.0))
    }

    /// Returns `true` if this is Kafka Connect's wrapper around a value and its schema.
    pub fn is_wrapper(&self) -> bool {
        self.0.len() == 2 && ["schema", "payload"].iter().all(|key| self.0.iter().any(|(name, _)| name == key))
    }
}

/// Returns the text of each item of a JSON array.
pub(super) fn items(array: &str) -> Result<Vec<&str>, JsonError> {
    let mut parser = Jiter::new(array.as_bytes()).with_allow_inf_nan();
    let mut items = Vec::new();
    let mut next = parser.next_array()?;
    while let Some(peek) = next {
        let start = parser.current_index();
        parser.known_skip(peek)?;
        items.push(&array[start..parser.current_index()]);
        next = parser.array_step()?;
    }
    Ok(items)
}

/// Returns the content of a JSON string, or `None` for any other value.
pub(super) fn string(json: &str) -> Option<String> {
    json.starts_with('"').then(|| serde_json::from_str(json).ok())?
}
