//! Tells whether the values of a text column mostly hold numbers, so that their order as text misleads.

use super::class::Class;
use super::lookalike;

/// Text with more words is prose, even if it has a number.
const MAX_WORDS: usize = 3;
/// Longer values are never examined.
const MAX_BYTES: usize = 64;

/// The verdict on a column whose order as text may not be the expected one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    /// Numbers, amounts, dates or times.
    Numbers,
    /// Names or prose with digits, such as `pump-9`.
    Labels,
}

/// The layouts of the values so far. Two values have one layout if only their digits differ.
#[derive(Clone, Debug, Default, PartialEq)]
enum Layouts {
    #[default]
    None,
    /// All values have the layout of this one, and text order suits that.
    Sortable(String),
    Other,
}

/// A summary of the values at one place.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Digits {
    /// The number of values other than null markers.
    values: u64,
    numbers: u64,
    labels: u64,
    has_null_marker: bool,
    number: Option<(Class, String)>,
    label: Option<(Class, String)>,
    layouts: Layouts,
}

impl Digits {
    /// Adds trimmed text that is not empty.
    #[inline]
    pub fn add(&mut self, text: &str, class: Class) {
        self.add_layout(text);
        if class == Class::NullMarker {
            self.has_null_marker = true;
            return;
        }

        self.values += 1;
        let (count, example) = match content(text, class) {
            Some(Content::Numbers) => (&mut self.numbers, &mut self.number),
            Some(Content::Labels) => (&mut self.labels, &mut self.label),
            None => return,
        };
        *count += 1;
        if is_better_example(class, example.as_ref()) {
            *example = Some((class, text[..text.floor_char_boundary(256)].to_owned()));
        }
    }

    #[inline]
    fn add_layout(&mut self, text: &str) {
        match &self.layouts {
            Layouts::Other => {}
            Layouts::Sortable(model) if has_layout_of(text, model) => {}
            Layouts::None if is_sortable(text) => self.layouts = Layouts::Sortable(text.to_owned()),
            _ => self.layouts = Layouts::Other,
        }
    }

    /// Adds a value without its class if the summary [is provisional](Self::is_provisional) and stays so. Returns
    /// `false` for any other value.
    #[inline]
    pub fn add_alike(&mut self, text: &str) -> bool {
        let is_alike =
            self.numbers > 0 && matches!(&self.layouts, Layouts::Sortable(model) if has_layout_of(text, model));
        self.values += u64::from(is_alike);
        self.numbers += u64::from(is_alike);
        is_alike
    }

    /// Returns `true` if the values are numbers that sort correctly as text, which one later value can change.
    #[inline]
    pub fn is_provisional(&self) -> bool {
        self.numbers > 0 && matches!(self.layouts, Layouts::Sortable(_))
    }

    pub fn merge(&mut self, later: Self) {
        self.values += later.values;
        self.numbers += later.numbers;
        self.labels += later.labels;
        self.has_null_marker |= later.has_null_marker;
        if later.number.as_ref().is_some_and(|(class, _)| is_better_example(*class, self.number.as_ref())) {
            self.number = later.number;
        }
        self.label = self.label.take().or(later.label);

        match later.layouts {
            Layouts::None => {}
            Layouts::Sortable(model) => self.add_layout(&model),
            Layouts::Other => self.layouts = Layouts::Other,
        }
    }

    /// Returns the content, unless text order suits it.
    pub fn verdict(&self) -> Option<Content> {
        if self.layouts != Layouts::Other || self.numbers + self.labels == 0 {
            None
        } else if self.numbers * 2 >= self.values {
            Some(Content::Numbers)
        } else {
            ((self.numbers + self.labels) * 2 > self.values).then_some(Content::Labels)
        }
    }

    pub fn example(&self, content: Content) -> Option<&(Class, String)> {
        match content {
            Content::Numbers => self.number.as_ref(),
            Content::Labels => self.label.as_ref().or(self.number.as_ref()),
        }
    }

    /// Returns `true` if some values hold no number.
    pub fn has_strays(&self) -> bool {
        self.has_null_marker || self.numbers < self.values
    }
}

/// Prefers a value such as `(3.75)` to a plain number, because its cast suits both.
#[inline]
fn is_better_example(class: Class, known: Option<&(Class, String)>) -> bool {
    known.is_none_or(|(known, _)| matches!(known, Class::Number(_)) && matches!(class, Class::Decorated | Class::Word))
}

#[inline]
fn content(text: &str, class: Class) -> Option<Content> {
    match class {
        Class::Bool | Class::Nested | Class::NullMarker => None,
        Class::Word if text.len() > MAX_BYTES || !text.contains(|c: char| c.is_ascii_digit()) => None,
        // A spreadsheet's error.
        Class::Word if text == "#DIV/0!" => None,
        Class::Word if holds_number(text) => Some(Content::Numbers),
        Class::Word => Some(Content::Labels),
        _ => Some(Content::Numbers),
    }
}

/// Returns `true` for short text whose digits are not part of a name, as they are in `pump-9` or `3f2a`.
fn holds_number(text: &str) -> bool {
    let words = text.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()).count();
    let is_fraction =
        |it: &[u8]| it[0].is_ascii_digit() && matches!(it[1], b'.' | b',' | b':') && it[2].is_ascii_digit();
    if words == 1 && text.as_bytes().windows(3).any(is_fraction) {
        return true;
    }

    let continues_name = |(at, _)| text[..at].trim_end_matches(['-', '_', '#']).ends_with(char::is_alphabetic);
    words <= MAX_WORDS && !text.match_indices(|c: char| c.is_ascii_digit()).any(continues_name)
}

#[inline]
fn has_layout_of(text: &str, model: &str) -> bool {
    text.len() == model.len()
        && text.bytes().zip(model.bytes()).all(|(a, b)| a == b || (a.is_ascii_digit() && b.is_ascii_digit()))
}

/// Returns `true` if values with the layout of `text` have their most significant digit first, and no minus sign.
fn is_sortable(text: &str) -> bool {
    let Some(start) = text.find(|c: char| c.is_ascii_digit()).filter(|_| text.len() <= MAX_BYTES) else { return false };
    let (prefix, rest) = text.split_at(start);

    let is_joined = prefix.strip_suffix('-').is_some_and(|name| name.ends_with(char::is_alphabetic));
    if (prefix.contains(['-', '\u{2212}', '(']) && !is_joined) || rest.ends_with('-') {
        return false;
    }

    let groups = Vec::from_iter(rest.split(|c: char| !c.is_ascii_digit()).filter(|group| !group.is_empty()));
    match groups[..] {
        [_] => true,
        [whole, fraction] if rest[whole.len()..].starts_with(['.', ',']) => {
            rest[whole.len() + 1..].starts_with(fraction)
        }
        // A day or a month has two digits at most.
        [first, ..] => first.len() > 2 || lookalike::is_padded_clock(text),
        [] => false,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::class::Context;
    use super::*;

    fn digits(values: &[String]) -> Digits {
        let mut digits = Digits::default();
        for value in values {
            digits.add(value, Class::of(value, Context::JsonString));
        }
        digits
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn amounts_are_accepted_only_if_text_order_suits_them(
            cents in prop::collection::vec(-2_000..2_000_i32, 2..5),
            form in prop::sample::select(vec!["~", "USD ~", "~℃", "~% humidity"]),
            split in 0..3_usize,
        ) {
            let write = |cents: &i32| form.replace('~', &format!("{:.2}", f64::from(*cents) / 100.0));
            let values = Vec::from_iter(cents.iter().map(write));

            let mut merged = digits(&values[..split]);
            merged.merge(digits(&values[split..]));
            prop_assert_eq!(merged.verdict(), digits(&values).verdict());

            let agrees = |pair: &[i32]| pair[0].cmp(&pair[1]) == write(&pair[0]).cmp(&write(&pair[1]));
            prop_assert!(merged.verdict() == Some(Content::Numbers) || cents.windows(2).all(agrees));
        }

        #[test]
        fn any_text_has_a_verdict_and_a_cast(text in "[0-9:/., a-cMé℃９(-]{1,12}") {
            let class = Class::of(&text, Context::Cell);
            Digits::default().add(&text, class);
            prop_assert!(super::super::cast::propose("x", &text, class, false).contains('x'));
        }
    }
}
