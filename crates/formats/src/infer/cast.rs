//! Proposes the SQL that converts text like an example to the value that it stands for.

use super::class::Class;
use super::lookalike::{self, Lookalike};

/// Returns an expression that converts `operand`. With `has_strays`, a cast gives null for a value that does not fit.
pub(super) fn propose(operand: &str, example: &str, class: Class, has_strays: bool) -> String {
    let cast = |value: &str, target: &str| {
        if has_strays { format!("TRY_CAST({value} AS {target})") } else { format!("CAST({value} AS {target})") }
    };
    let is_time = example.contains(':') || example.matches('/').count() == 2;

    match class {
        Class::Date => cast(operand, "date"),
        Class::Timestamp => cast(operand, "timestamp"),
        Class::PaddedClock | Class::Lookalike(Lookalike::Clock) => cast(operand, "interval"),
        Class::LocalDate(_) | Class::Lookalike(Lookalike::Date | Lookalike::TwelveHourClock) => time(operand, example),
        Class::Word if is_time => time(operand, example),
        Class::Lookalike(Lookalike::Version) if example.starts_with('v') => {
            cast(&format!("string_to_array(ltrim({operand}, 'v'), '.')"), "int[]")
        }
        Class::Lookalike(Lookalike::Version) => cast(&format!("string_to_array({operand}, '.')"), "int[]"),
        Class::Lookalike(Lookalike::OtherDigits) => {
            cast(&format!("translate({operand}, '{}．－', '0123456789.-')", digits_like(example)), "decimal")
        }
        Class::NonFinite => cast(operand, "float"),
        _ => cast(&number(operand, example), "decimal"),
    }
}

/// Returns the ten digits of the script of the first digit in `example`.
fn digits_like(example: &str) -> String {
    let digit = example.chars().find(|c| c.is_numeric()).map_or(0, u32::from);
    // The scripts of India have their zero in the middle of a row of the code chart.
    let zero = (digit & !0xF) + if (0x900..0xE00).contains(&digit) { 6 } else { 0 };
    (zero..zero + 10).filter_map(char::from_u32).collect()
}

/// Returns an expression that leaves only the plain number in text like `example`.
fn number(operand: &str, example: &str) -> String {
    if example.parse::<f64>().is_ok() {
        return operand.to_owned();
    }

    let digits = example.trim_matches(|c: char| !c.is_ascii_digit());
    let is_one_number = !digits.contains(|c: char| c.is_alphabetic() || matches!(c, '-' | '/'));
    // The point of `Rs. 9` is not part of the number.
    if !is_one_number || example.matches('.').count() != digits.matches('.').count() {
        return format!("regexp_substr({operand}, '[0-9]+([.][0-9]+)?')");
    }

    let signed = if example.starts_with('(') { format!("replace({operand}, '(', '-')") } else { operand.to_owned() };
    let has_decimal_comma = digits.rsplit_once(',').is_some_and(|(_, places)| places.len() < 3);
    if has_decimal_comma {
        format!("replace(regexp_replace({signed}, '[^0-9,-]', '', 'g'), ',', '.')")
    } else {
        format!("regexp_replace({signed}, '[^0-9.-]', '', 'g')")
    }
}

fn time(operand: &str, example: &str) -> String {
    let function = if example.contains(':') { "to_timestamp" } else { "to_date" };
    format!("{function}({operand}, '{}')", template(example).replace('\'', "''"))
}

/// Returns a template of `to_timestamp` that reads `example`. The day comes before the month unless that is impossible.
fn template(example: &str) -> String {
    let parts = runs(example);
    let is_number = |part: &str| part.starts_with(|c: char| c.is_ascii_digit());
    let is_in_clock = |at: usize| [at.wrapping_sub(1), at + 1].iter().any(|next| parts.get(*next) == Some(&":"));
    let is_half = |part: &str| part.eq_ignore_ascii_case("am") || part.eq_ignore_ascii_case("pm");

    let date =
        Vec::from_iter((0..parts.len()).filter(|at| is_number(parts[*at]) && !is_in_clock(*at)).map(|at| parts[at]));
    let fields: &[&str] = match date[..] {
        _ if parts.iter().any(|part| lookalike::is_month(part)) => &["DD", "YY"],
        [year, ..] if year.len() == 4 => &["MM", "DD"],
        [_, year] if year.len() == 4 => &["MM"],
        [_, second, ..] if second.parse().is_ok_and(|number: u8| number > 12) => &["MM", "DD", "YY"],
        _ => &["DD", "MM", "YY"],
    };
    let mut fields = fields.iter().copied();
    let mut clock = [if parts.iter().any(|part| is_half(part)) { "HH12" } else { "HH24" }, "MI", "SS"].into_iter();

    let mut template = String::new();
    for (at, &part) in parts.iter().enumerate() {
        match part {
            _ if is_number(part) && is_in_clock(at) => template += clock.next().unwrap_or(part),
            _ if is_number(part) && part.len() == 4 => template += "YYYY",
            _ if is_number(part) => template += fields.next().unwrap_or(part),
            _ if lookalike::is_month(part) => template += if part.len() == 3 { "Mon" } else { "Month" },
            _ if lookalike::is_weekday(part) => template += if part.len() == 3 { "Dy" } else { "Day" },
            _ if is_half(part) => template += "AM",
            _ if part.starts_with(char::is_alphabetic) => template += &format!("\"{part}\""),
            _ => template += part,
        }
    }
    template
}

/// Splits text into runs of digits, runs of letters and single other characters.
fn runs(mut text: &str) -> Vec<&str> {
    let mut runs = Vec::new();
    while let Some(first) = text.chars().next() {
        let length = match first {
            '0'..='9' => text.find(|c: char| !c.is_ascii_digit()),
            _ if first.is_alphabetic() => text.find(|c: char| !c.is_alphabetic()),
            _ => Some(first.len_utf8()),
        };
        let (run, rest) = text.split_at(length.unwrap_or(text.len()));
        runs.push(run);
        text = rest;
    }
    runs
}
