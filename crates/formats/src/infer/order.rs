//! Lists the inferred text whose order is not that of its meaning.

use squall_types::eq_ignore_case;

use super::cast;
use super::class::Class;
use super::digits::{Content, Digits};
use super::sample::Sample;
use super::structure::Structure;
use crate::error::quote;

/// A text field or member whose values mostly hold numbers, and do not all have one layout that sorts correctly.
#[derive(Clone, Debug)]
pub struct TextOrder {
    heading: String,
    /// The keys that lead to the member. `None` stands for any key of a map.
    keys: Vec<Option<String>>,
    content: Content,
    example: (Class, String),
    has_strays: bool,
}

impl TextOrder {
    /// Returns `true` for numbers, amounts, dates and times, whose order as text is wrong. Returns `false` for labels
    /// such as `pump-9`, for which it may be intended.
    pub fn is_wrong(&self) -> bool {
        self.content == Content::Numbers
    }

    /// Returns one of the values, in quotes.
    pub fn example(&self) -> String {
        quote(&self.example.1)
    }

    /// Returns the SQL that converts `operand`, which has such values, to a type with the right order.
    pub fn cast(&self, operand: &str) -> String {
        let (class, example) = &self.example;
        match self.content {
            Content::Numbers => cast::propose(operand, example, *class, self.has_strays),
            Content::Labels => format!("CAST(regexp_substr({operand}, '[0-9]+') AS decimal)"),
        }
    }

    fn is_at(&self, heading: &str, keys: &[String]) -> bool {
        let matches = |(own, key): (&Option<String>, &String)| own.as_ref().is_none_or(|own| eq_ignore_case(own, key));
        self.heading == heading && self.keys.len() == keys.len() && self.keys.iter().zip(keys).all(matches)
    }
}

impl Sample {
    /// Returns the doubt about the order of the field or alternative with this [heading](Self::heading), or of its
    /// member at `keys`. A list adds no key for its items.
    pub fn text_order(&self, heading: &str, keys: &[String]) -> Option<&TextOrder> {
        self.text_orders.iter().find(|order| order.is_at(heading, keys))
    }

    /// Records the verdict on a text field, or on its member at `keys`.
    pub(super) fn judge_text(&mut self, heading: &str, keys: &[Option<String>], digits: &Digits) {
        let Some(content) = digits.verdict() else { return };
        let Some(example) = digits.example(content).cloned() else { return };

        let has_strays = digits.has_strays();
        self.text_orders.push(TextOrder {
            heading: heading.to_owned(),
            keys: keys.to_vec(),
            content,
            example,
            has_strays,
        });
    }

    /// Records the verdicts on the text inside a nested field. `keys` lead to `structure`.
    pub(super) fn judge_members(&mut self, heading: &str, keys: &[Option<String>], structure: &Structure) {
        let below = |key: Option<&String>| [keys, &[key.cloned()]].concat();

        match structure {
            Structure::Unknown | Structure::Leaf(_) => {}
            Structure::Text(strings) => self.judge_text(heading, keys, &strings.digits),
            Structure::List(item) => self.judge_members(heading, keys, item),
            Structure::Map(value) => self.judge_members(heading, &below(None), value),
            Structure::Record(members) => {
                for (key, member) in members {
                    self.judge_members(heading, &below(Some(key)), member);
                }
            }
        }
    }
}
