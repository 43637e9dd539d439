//! Validates the declarations of generated fields and turns them into rules.

use std::time::Duration;

use squall::{Column, DataType, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::options::{GeneratedField, GeneratorOptions, Literal};
use super::rules::{Piece, Rule, Rules};
use crate::connector::OptionError;

/// The number of separate walks in one field. Their values are saved with the position.
const MAX_WALKS: u128 = 10_000;

type Fields = [(String, GeneratedField)];

pub(super) fn compile(options: &GeneratorOptions) -> Result<(Rules, Vec<Column>), Vec<OptionError>> {
    let (mut rules, mut columns, mut errors) = (Vec::new(), Vec::new(), Vec::new());
    if options.fields.is_empty() {
        let message = "no fields are declared; add them, such as `fields = { id = { type = \"sequence\" } }`";
        errors.push(OptionError::new("fields", message));
    }
    for (name, field) in &options.fields {
        match rule(field, &options.fields) {
            Ok((rule, data_type)) => {
                rules.push((xxh3_64_with_seed(name.as_bytes(), options.seed), rule));
                columns.push(Column::new(name, data_type));
            }
            Err(problem) => errors.push(OptionError::new("fields", format!("field `{name}`: {problem}"))),
        }
    }
    if errors.is_empty() { Ok((Rules(rules), columns)) } else { Err(errors) }
}

fn require(holds: bool, problem: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(problem.to_owned()) }
}

/// Checks a range of floats and returns the factor for rounding.
fn scale(min: f64, max: f64, decimals: Option<u8>) -> Result<Option<f64>, String> {
    require(min <= max && (max - min).is_finite(), "`min` and `max` must be finite, and `min` at most `max`")?;
    require(decimals.is_none_or(|decimals| decimals <= 15), "`decimals` must be at most 15")?;
    Ok(decimals.map(|decimals| 10_f64.powi(decimals.into())))
}

fn rule(field: &GeneratedField, fields: &Fields) -> Result<(Rule, DataType), String> {
    Ok(match *field {
        GeneratedField::Sequence { start, step, cycle } => {
            require(cycle != Some(0), "`cycle` must be at least 1")?;
            (Rule::Sequence { start, step, cycle: cycle.unwrap_or(u64::MAX) }, DataType::Int)
        }
        GeneratedField::Int { min, max } => {
            require(min <= max, "`min` must be at most `max`")?;
            (Rule::Int { min, count: u128::from(max.abs_diff(min)) + 1 }, DataType::Int)
        }
        GeneratedField::Float { min, max, decimals } => {
            (Rule::Float { min, max, scale: scale(min, max, decimals)? }, DataType::Float)
        }
        GeneratedField::Choice { ref values, ref weights } => choice(values, weights)?,
        GeneratedField::Walk { min, max, step, start, ref per, decimals } => {
            let scale = scale(min, max, decimals)?;
            require(step.is_finite() && step >= 0.0, "`step` must be zero or more")?;
            require(start.is_none_or(|start| (min..=max).contains(&start)), "`start` must be between `min` and `max`")?;
            let per = per.as_ref().map(|name| walk_key(name, fields)).transpose()?;
            (Rule::Walk { min, max, step, start, per, scale }, DataType::Float)
        }
        GeneratedField::Template { ref text } => (Rule::Template(template(text, fields)?), DataType::Text),
        GeneratedField::Timestamp { ref start, step, jitter } => {
            require(start.is_some() || step.is_none(), "`step` needs `start`; to pace a live generator, set `rate`")?;
            let start = start.as_deref().map(squall_formats::parse_timestamp).transpose();
            let start = start.map_err(|_| "`start` must be a time such as \"2026-01-01T00:00:00Z\"")?;
            let (step, jitter) = (step.unwrap_or(Duration::from_secs(1)), jitter.unwrap_or_default());
            (Rule::Timestamp { start, step: step.as_nanos(), jitter }, DataType::Timestamp)
        }
    })
}

fn choice(literals: &[Literal], weights: &[f64]) -> Result<(Rule, DataType), String> {
    let has_float = literals.iter().any(|literal| matches!(literal, Literal::Float(_)));
    let typed = |literal: &Literal| match *literal {
        Literal::Bool(truth) => (Value::Bool(truth), DataType::Bool),
        Literal::Int(number) if has_float => (Value::Float(number as f64), DataType::Float),
        Literal::Int(number) => (Value::Int(number), DataType::Int),
        Literal::Float(number) => (Value::Float(number), DataType::Float),
        Literal::Text(ref text) => (Value::Str(text.into()), DataType::Text),
    };
    let (values, types): (Vec<Value>, Vec<DataType>) = literals.iter().map(typed).unzip();
    let data_type = *types.first().ok_or("`values` is empty; list at least one")?;
    require(types.iter().all(|it| *it == data_type), "`values` must all have the same type")?;
    require(weights.is_empty() || weights.len() == values.len(), "`weights` must have one number for each value")?;
    let mut total = 0.0;
    let add = |index| {
        total += weights.get(index).unwrap_or(&1.0);
        total
    };
    let bounds = (0..values.len()).map(add).collect();
    let is_valid = total > 0.0 && total.is_finite() && weights.iter().all(|weight| *weight >= 0.0);
    require(is_valid, "`weights` must be zero or more, and not all zero")?;
    Ok((Rule::Choice { values, bounds, total }, data_type))
}

fn find(name: &str, fields: &Fields) -> Result<usize, String> {
    fields.iter().position(|(other, _)| other == name).ok_or_else(|| {
        match squall_types::nearest(name, fields.iter().map(|(name, _)| name.as_str())) {
            Some(similar) => format!("there is no field `{name}`; did you mean `{similar}`?"),
            None => format!("there is no field `{name}`; declare it"),
        }
    })
}

fn walk_key(name: &str, fields: &Fields) -> Result<usize, String> {
    let index = find(name, fields)?;
    let count = match &fields[index].1 {
        GeneratedField::Choice { values, .. } => values.len() as u128,
        GeneratedField::Int { min, max } => u128::from(max.abs_diff(*min)) + 1,
        GeneratedField::Sequence { cycle: Some(cycle), .. } => u128::from(*cycle),
        _ => return Err("`per` must name a choice, an int, or a sequence with `cycle`".to_owned()),
    };
    require(count <= MAX_WALKS, &format!("`per` must name a field with at most {MAX_WALKS} values"))?;
    Ok(index)
}

fn template(mut text: &str, fields: &Fields) -> Result<Vec<Piece>, String> {
    let mut pieces = Vec::new();
    while let Some(at) = text.find(['{', '}']) {
        if text[at..].starts_with("{{") || text[at..].starts_with("}}") {
            pieces.push(Piece::Text(text[..=at].to_owned()));
            text = &text[at + 2..];
            continue;
        }
        let placeholder = text[at..].strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let (name, rest) = placeholder.ok_or("the template has a single brace; write `{{` or `}}` for a brace")?;
        let index = find(name, fields)?;
        require(!matches!(fields[index].1, GeneratedField::Template { .. }), "a template cannot use a template")?;
        pieces.extend([Piece::Text(text[..at].to_owned()), Piece::Field(index)]);
        text = rest;
    }
    pieces.push(Piece::Text(text.to_owned()));
    Ok(pieces)
}
