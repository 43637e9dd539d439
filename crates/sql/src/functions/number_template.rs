//! `to_char` of numbers.

use squall_types::Decimal;

use super::param::{Compile, Compiled, Exact, Float};
use super::{Builtin, decimal, regexp};
use crate::EvalError;
use crate::error::excerpt;
use crate::expr::node::Eval;

pub(super) const FUNCTIONS: &[Builtin] = &[
    builtin!("to_char", Text, |number: Exact, template: Compiled<Template>| template.format(number)),
    builtin!("to_char", Text, |number: Float, template: Compiled<Template>| {
        // PostgreSQL rounds the binary value, so 2.675 gives 2.67.
        let rounded = format!("{number:.0$}", template.places);
        template.write(decimal::parse(&rounded)?, number.is_sign_negative())
    }),
];

/// The place of a number's sign.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Sign {
    /// A minus or a space before the first digit.
    #[default]
    Minus,
    /// A minus or a plus before the first digit.
    Leading,
    /// A minus or a plus after the last digit.
    Trailing,
    /// A minus or a space after the last digit.
    TrailingMinus,
}

#[derive(Clone, Default)]
struct Template {
    prefix: String,
    /// The characters `9`, `0` and `,` before the point.
    whole: String,
    has_point: bool,
    places: usize,
    /// The number of places that `FM` keeps even if they are zeros.
    fixed_places: usize,
    suffix: String,
    sign: Sign,
    is_trimmed: bool,
}

impl Compile for Template {
    fn compile(text: &str) -> Eval<Self> {
        regexp::check_length(text)?;
        Self::parse(text).ok_or_else(|| {
            EvalError::new(format!(
                "unsupported number template {}: use 9, 0, G, D, commas and a point, with FM, S, MI and quoted text around them",
                excerpt(text)
            ))
        })
    }
}

impl Template {
    fn parse(text: &str) -> Option<Self> {
        let mut it = Self::default();
        let mut letters = text.chars().peekable();

        while let Some(letter) = letters.next() {
            let has_begun = !it.whole.is_empty() || it.has_point;
            let has_ended = !it.suffix.is_empty() || matches!(it.sign, Sign::Trailing | Sign::TrailingMinus);
            let literal = if has_begun { &mut it.suffix } else { &mut it.prefix };
            let mut precedes = |next: char| letters.next_if(|it| it.eq_ignore_ascii_case(&next)).is_some();

            match letter.to_ascii_uppercase() {
                'F' if precedes('M') => it.is_trimmed = true,
                'M' if has_begun && !has_ended && it.sign == Sign::Minus && precedes('I') => {
                    it.sign = Sign::TrailingMinus;
                }
                'S' if !has_ended && it.sign == Sign::Minus && !precedes('G') => {
                    it.sign = if has_begun { Sign::Trailing } else { Sign::Leading };
                }
                '"' => literal.extend(letters.by_ref().take_while(|it| *it != '"')),
                other if !other.is_ascii_alphanumeric() && !matches!(other, '.' | ',' | '\\') => literal.push(other),
                _ if has_ended => return None,
                '9' | '0' if it.has_point => {
                    it.places += 1;
                    it.fixed_places = if letter == '0' { it.places } else { it.fixed_places };
                }
                _ if it.has_point => return None,
                '9' | '0' => it.whole.push(letter),
                ',' | 'G' => it.whole.push(','),
                '.' | 'D' => it.has_point = true,
                _ => return None,
            }
        }

        let is_complete = it.whole.ends_with(['9', '0']) && it.has_point == (it.places > 0);
        (is_complete && it.places <= Decimal::MAX_DIGITS.into()).then_some(it)
    }

    fn format(&self, number: Decimal) -> Eval<String> {
        let rounded = decimal::round(number, self.places as i64)?;
        Ok(self.write(rounded, rounded.digits() < 0))
    }

    fn write(&self, rounded: Decimal, is_negative: bool) -> String {
        let text = format!("{:.1$}", rounded.max(-rounded), self.places);
        let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));

        let positions = self.whole.replace(',', "");
        let least = positions.find('0').map_or(0, |first| positions.len() - first);
        let kept =
            if self.is_trimmed { fraction.trim_end_matches('0').len().max(self.fixed_places) } else { self.places };

        // A zero before the point is shown only if no digit follows.
        let whole = if whole == "0" && kept > 0 { "" } else { whole };
        let (mut digits, fraction) = match whole.len() > positions.len() {
            true => ("#".repeat(positions.len()), "#".repeat(self.places)),
            false => (format!("{whole:0>least$}"), fraction[..kept].to_owned()),
        };

        let next = |pattern| if pattern == ',' { (!digits.is_empty()).then_some(',') } else { digits.pop() };
        let reversed: String = self.whole.chars().rev().map_while(next).collect();
        let grouped: String = reversed.chars().rev().collect();

        let space = if self.is_trimmed { "" } else { " " };
        let sign = match self.sign {
            _ if is_negative => "-",
            Sign::Leading | Sign::Trailing => "+",
            Sign::Minus | Sign::TrailingMinus => space,
        };
        let (before, after) = if matches!(self.sign, Sign::Minus | Sign::Leading) { (sign, "") } else { ("", sign) };

        let padding = space.repeat(self.whole.len() - grouped.len());
        let point = if self.has_point { "." } else { "" };
        format!("{}{padding}{before}{grouped}{point}{fraction}{after}{}", self.prefix, self.suffix)
    }
}
