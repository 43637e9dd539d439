//! Regular expressions, with the syntax of the `regex` crate and the functions of PostgreSQL.

use std::sync::Arc;

use compact_str::CompactString;
use regex::{Match, Regex, RegexBuilder};
use squall_types::{Str, Value};

use super::Builtin;
use super::param::{Compile, Compiled, Int, IntoValue, Text, collect_list};
use super::text::push;
use crate::expr::node::{Eval, Node, Operand};
use crate::expr::types::Type;
use crate::{EvalError, SqlError};

const MAX_PATTERN_BYTES: usize = 4 << 10;
const MAX_COMPILED_BYTES: usize = 4 << 20;

type Re = Compiled<Pattern<false>>;

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("~", Bool, |s: Text, re: Re| re.0.is_match(s)),
    builtin!("~*", Bool, |s: Text, re: Compiled<Pattern<true>>| re.0.is_match(s)),
    builtin!("regexp_like", Bool, |s: Text, re: Re| re.0.is_match(s)),
    builtin!("regexp_count", Int, |s: Text, re: Re| matches(&re.0, s).count()),
    builtin!("regexp_substr", Text, |s: Text, re: Re| re.0.find(s).map(|found| found.as_str())),
    builtin!("regexp_extract", Text, |s: Text, re: Re| group(&re.0, s, 0)),
    builtin!("regexp_extract", Text, |s: Text, re: Re, index: Int| group(&re.0, s, index)),
    builtin!("substring", Text, |s: Text, re: Re| first_group(&re.0, s)),
    builtin!("regexp_match", List, |s: Text, re: Re| groups(&re.0, s)),
    builtin!("regexp_match_all", List, |s: Text, re: Re| all_groups(&re.0, s)),
    builtin!("regexp_split_to_array", List, |s: Text, re: Re| split(&re.0, s)),
    builtin!("regexp_replace", Text, |s: Text, re: Re, with: Text| replace(&re.0, s, with, false)),
    builtin!("str_to_map", Json, |s: Text, pairs: Re, keys: Re| to_object(s, &pairs.0, &keys.0)),
    builtin!("REPLACE", Text, |s: Text, re: Re, with: Text, flags: Text| replace(&re.0, s, with, flags.contains('g'))),
    builtin!("FLAGS", Text, |pattern: Text, flags: Compiled<Flags<false>>| format!("{}{pattern}", flags.0)),
    builtin!("REPLACE FLAGS", Text, |pattern: Text, flags: Compiled<Flags<true>>| format!("{}{pattern}", flags.0)),
    flagged("regexp_like", Type::Bool, |args| with_flags("regexp_like", args)),
    flagged("regexp_match", Type::List, |args| with_flags("regexp_match", args)),
    flagged("regexp_split_to_array", Type::List, |args| with_flags("regexp_split_to_array", args)),
    Builtin { name: "regexp_replace", params: &[Type::Text; 4], result: Type::Text, build: replace_with_flags },
];

const fn flagged(name: &'static str, result: Type, build: fn(Vec<Operand>) -> Result<Node, SqlError>) -> Builtin {
    Builtin { name, params: &[Type::Text; 3], result, build }
}

/// Moves the flags into the pattern, so that a constant pattern with constant flags is still compiled once.
fn with_flags(name: &str, mut args: Vec<Operand>) -> Result<Node, SqlError> {
    let span = args[1].span;
    let pattern = super::call("FLAGS", args.split_off(1), span)?;
    args.push(pattern);
    Ok(super::call(name, args, span)?.node)
}

fn replace_with_flags(mut args: Vec<Operand>) -> Result<Node, SqlError> {
    let span = args[1].span;
    args[1] = super::call("REPLACE FLAGS", vec![args[1].clone(), args[3].clone()], span)?;
    Ok(super::call("REPLACE", args, span)?.node)
}

/// Flags, as a prefix for the pattern.
#[derive(Clone)]
struct Flags<const ALLOW_GLOBAL: bool>(&'static str);

impl<const ALLOW_GLOBAL: bool> Compile for Flags<ALLOW_GLOBAL> {
    fn compile(flags: &str) -> Eval<Self> {
        let mut prefix = "";
        for flag in flags.chars() {
            match flag {
                'i' => prefix = "(?i)",
                'c' => prefix = "",
                'g' if ALLOW_GLOBAL => {}
                _ => {
                    let known = if ALLOW_GLOBAL { "g, i or c" } else { "i or c" };
                    return Err(EvalError::new(format!("unsupported regular expression flag {flag:?}: use {known}")));
                }
            }
        }
        Ok(Self(prefix))
    }
}

#[derive(Clone)]
struct Pattern<const IGNORE_CASE: bool>(Regex);

impl<const IGNORE_CASE: bool> Compile for Pattern<IGNORE_CASE> {
    fn compile(pattern: &str) -> Eval<Self> {
        check_length(pattern)?;
        build(pattern, IGNORE_CASE).map(Self)
    }
}

/// Extends classes such as `[:alpha:]`, which the `regex` crate limits to ASCII, to all scripts.
///
/// It also translates PostgreSQL's word boundaries.
pub(crate) fn translate(pattern: &str) -> String {
    const CLASSES: [(&str, &str); 9] = [
        ("[:alnum:]", r"[\p{Alphabetic}\d]"),
        ("[:alpha:]", r"\p{Alphabetic}"),
        ("[:graph:]", r"[^\s\p{Cc}]"),
        ("[:lower:]", r"\p{Lowercase}"),
        ("[:print:]", r"\P{Cc}"),
        ("[:punct:]", r"[\pP\pS]"),
        ("[:space:]", r"\s"),
        ("[:upper:]", r"\p{Uppercase}"),
        ("[:word:]", r"\w"),
    ];
    const BOUNDARIES: [(&str, &str); 4] = [(r"\y", r"\b"), (r"\Y", r"\B"), (r"\m", r"\b{start}"), (r"\M", r"\b{end}")];

    let mut result = String::new();
    let mut rest = pattern;
    let mut brackets = 0_usize;
    while let Some(first) = rest.chars().next() {
        let known = if brackets > 0 { &CLASSES[..] } else { &BOUNDARIES };
        if let Some((name, class)) = known.iter().find(|(name, _)| rest.starts_with(name)) {
            result += class;
            rest = &rest[name.len()..];
            continue;
        }

        let length = rest.chars().take(1 + usize::from(first == '\\')).map(char::len_utf8).sum();
        brackets = (brackets + usize::from(first == '[')).saturating_sub(usize::from(first == ']'));
        result += &rest[..length];
        rest = &rest[length..];
    }
    result
}

pub(super) fn check_length(pattern: &str) -> Eval<()> {
    if pattern.len() > MAX_PATTERN_BYTES { Err(EvalError::new("the pattern is longer than 4 KiB")) } else { Ok(()) }
}

pub(super) fn build(pattern: &str, ignore_case: bool) -> Eval<Regex> {
    let mut builder = RegexBuilder::new(pattern);
    builder.case_insensitive(ignore_case).dot_matches_new_line(true).size_limit(MAX_COMPILED_BYTES).nest_limit(50);
    builder.build().map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => EvalError::new("the pattern is too complex: use smaller repetition counts"),
        // The last line has the cause. The lines before it repeat the pattern.
        _ => EvalError::new(format!(
            "invalid regular expression: {}",
            error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ")
        )),
    })
}

/// Finds all matches. Unlike `Regex::find_iter`, and like PostgreSQL, it allows an empty match right after another.
pub(super) fn matches<'a>(regex: &Regex, text: &'a str) -> impl Iterator<Item = Match<'a>> {
    std::iter::successors(regex.find(text), move |last| {
        let skip = if last.is_empty() { text[last.end()..].chars().next()?.len_utf8() } else { 0 };
        regex.find_at(text, last.end() + skip)
    })
}

fn first_group<'a>(regex: &Regex, text: &'a str) -> Option<&'a str> {
    Some(regex.captures(text)?.get(usize::from(regex.captures_len() > 1))?.as_str())
}

fn group<'a>(regex: &Regex, text: &'a str, index: i64) -> Eval<Option<&'a str>> {
    let found = usize::try_from(index).ok().filter(|index| *index < regex.captures_len());
    let index = found.ok_or_else(|| EvalError::new(format!("the regular expression has no group {index}")))?;
    Ok(regex.captures(text).and_then(|captures| Some(captures.get(index)?.as_str())))
}

fn groups(regex: &Regex, text: &str) -> Option<Eval<Vec<Value>>> {
    let captures = regex.captures(text)?;
    let groups = captures.iter().skip(usize::from(captures.len() > 1));
    Some(collect_list(groups.map(|group| group.map(|group| group.as_str()).into_value())))
}

/// Returns the groups of all matches, or the matches themselves if there are no groups.
fn all_groups(regex: &Regex, text: &str) -> Eval<Vec<Value>> {
    let groups = usize::from(regex.captures_len() > 1)..regex.captures_len();
    let all = matches(regex, text).filter_map(|found| regex.captures_at(text, found.start()));
    let texts = all.flat_map(|captures| groups.clone().map(move |index| captures.get(index).map(|it| it.as_str())));
    collect_list(texts.map(IntoValue::into_value))
}

fn split(regex: &Regex, text: &str) -> Eval<Vec<Value>> {
    let mut start = 0;
    let separators = matches(regex, text).map(|found| Some(found.range())).chain([None]);
    collect_list(separators.filter_map(|separator| match separator {
        Some(found) if found.end == start || found.start == text.len() => None,
        Some(found) => Some(text[std::mem::replace(&mut start, found.end)..found.start].into_value()),
        None => Some(text[start..].into_value()),
    }))
}

/// Splits text into pairs, and each pair into a key and a value. A pair without a separator has the value NULL.
fn to_object(text: &str, pairs: &Regex, keys: &Regex) -> Eval<Value> {
    let entry = |pair: &str| match keys.find(pair) {
        Some(found) => (Str::new(&pair[..found.start()]), Value::from(&pair[found.end()..])),
        None => (Str::new(pair), Value::Null),
    };
    Ok(Value::Map(Arc::new(split(pairs, text)?.iter().filter_map(Value::as_str).map(entry).collect())))
}

/// Replaces matches with `template`, in which `\1` to `\9` are groups and `\&` is the whole match.
fn replace(regex: &Regex, text: &str, template: &str, all: bool) -> Eval<CompactString> {
    let (mut result, mut copied) = (CompactString::default(), 0);
    for found in matches(regex, text).take(if all { usize::MAX } else { 1 }) {
        push(&mut result, &text[copied..found.start()])?;
        copied = found.end();
        let (mut rest, mut captures) = (template, None);
        while let Some((literal, escaped)) = rest.split_once('\\') {
            let (expansion, used) = match escaped.bytes().next() {
                Some(b'&') => (found.as_str(), 1),
                Some(digit @ b'1'..=b'9') => {
                    let captures = captures.get_or_insert_with(|| regex.captures_at(text, found.start()));
                    let group = captures.as_ref().and_then(|captures| captures.get(usize::from(digit - b'0')));
                    (group.map_or("", |group| group.as_str()), 1)
                }
                next => ("\\", usize::from(next == Some(b'\\'))),
            };
            push(&mut result, literal)?;
            push(&mut result, expansion)?;
            rest = &escaped[used..];
        }
        push(&mut result, rest)?;
    }
    push(&mut result, &text[copied..])?;
    Ok(result)
}
