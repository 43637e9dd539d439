//! The conversions that need no cast.

use squall_types::vector::{Data, Vector};
use squall_types::{Decimal, FromValue as _, Value};

use super::cast;
use super::node::{Eval, Node, Operand};
use super::types::Type;
use crate::SqlError;
use crate::functions::calendar::DAY;

impl Type {
    /// Returns the change of a value that widens to `target`, or `None` if the value stays as it is.
    pub fn widening(self, target: Self) -> Option<fn(&Value) -> Eval<Value>> {
        match (self, target) {
            (Self::Int | Self::Days | Self::Numeric | Self::Decimal(16.., _), Self::Float) => Some(cast::int_to_float),
            (Self::Int | Self::Days, Self::Numeric | Self::Decimal(..)) => Some(cast::exact_to_decimal),
            (Self::Days, Self::Interval | Self::Calendar) => Some(|days| Ok(days.as_i64().map(|it| it * DAY).into())),
            // Only the results of a query take this step.
            (Self::Interval, Self::Float) => Some(|micros| Ok(micros.as_f64().map(|it| it / 1e6).into())),
            _ => None,
        }
    }
}

impl Operand {
    /// Converts the operand to `target`, if that needs no cast. An untyped literal is parsed now.
    pub fn coerce(mut self, target: Type) -> Result<Self, SqlError> {
        if target.is_decimal() {
            self.make_exact();
        }
        if !self.ty.widens_to(target) {
            let error = SqlError::new(format!("expected {target}, found {}", self.ty), self.span);
            return Err(error.of_types([self.ty, target]).help(conversion_help(self.ty, target)));
        }
        match (self.ty, &self.node) {
            (Type::Unknown, Node::Constant(Value::Str(text))) => match cast::parse(text, target) {
                Ok(value) => Ok(Self::constant(value, target, self.span)),
                Err(error) if target == Type::Json => Err(error.at(self.span).help(JSON_HELP)),
                Err(error) => Err(error.at(self.span)),
            },
            (Type::Unknown, Node::Unbound(inferred)) if target != Type::Unknown => {
                inferred.get_or_init(|| target);
                Ok(Self::constant(Value::Null, target, self.span))
            }
            (from, _) => {
                Ok(match (from.widening(target), from.item().zip(target.item()).and_then(|(a, b)| a.widening(b))) {
                    (Some(convert), _) => self.widen(target, convert),
                    (_, Some(convert)) => self.map(target, move |list| crate::functions::list::map(list, convert)),
                    (None, None) => Self { ty: target, ..self },
                })
            }
        }
    }

    /// Applies a [widening](Type::widening). A column of numbers changes its type without a call for each row.
    fn widen(self, target: Type, convert: fn(&Value) -> Eval<Value>) -> Self {
        let input = [self.node.clone()];
        let is_number = self.ty != Type::Interval && (target == Type::Float || target.is_decimal());
        let widened = self.map(target, convert);
        if !is_number {
            return widened;
        }

        let node = widened.node.with_kernel(&input, move |vectors| {
            let numbers = &vectors[0];
            let data = match numbers.data() {
                Data::Floats(_) | Data::Decimals { .. } if target == Type::Float => numbers.data().clone(),
                Data::Ints(ints) if target == Type::Float => Data::Floats(ints.iter().map(|it| *it as f64).collect()),
                Data::Ints(ints) if numbers.decimals().is_some() => Data::Decimals { digits: ints.clone(), scale: 0 },
                _ => return numbers.map(&mut |it| if it.is_null() { Some(Value::Null) } else { convert(it).ok() }),
            };
            Some(Vector::new(data).with_nulls(numbers.mask().map(<[bool]>::to_vec)))
        });
        Self { node, ..widened }
    }

    /// Turns a float constant, such as the literal `0.9`, into a decimal.
    fn make_exact(&mut self) {
        if let Some(number) = self.node.as_constant().filter(|_| self.ty == Type::Float).and_then(Decimal::from_value) {
            *self = Self::constant(number, Type::decimal(number.whole_digits(), number.scale()), self.span);
        }
    }
}

/// Converts a value to JSON, or to a type to which its own widens. As bytes, JSON becomes its sort key.
pub(crate) fn convert(value: Value, from: Type, to: Type) -> Eval<Value> {
    match (from.item().zip(to.item()), from.widening(to)) {
        _ if value.is_null() => Ok(value),
        _ if (from, to) == (Type::Json, Type::Bytes) => Ok(Value::Bytes(super::order::json_key(&value).into())),
        _ if to == Type::Json => crate::functions::json_edit::to_json(&value, from),
        (Some((from, to)), _) => crate::functions::list::map(&value, |item| convert(item.clone(), from, to)),
        (None, Some(widen)) => widen(&value),
        (None, None) => Ok(value),
    }
}

/// Makes the float constants among the operands exact if another operand is a decimal.
pub(crate) fn adopt_literals(operands: &mut [Operand]) {
    if operands.iter().any(|operand| operand.ty.is_decimal()) {
        operands.iter_mut().for_each(Operand::make_exact);
    }
}

pub(crate) const JSON_HELP: &str = "`->` returns JSON; use `->>` to get text, or a cast such as `(x->'n')::int`";

fn conversion_help(from: Type, to: Type) -> String {
    match (from, to) {
        (Type::Calendar, _) => "months and years have no fixed length; use days".into(),
        (Type::Json, _) | (_, Type::Json) => JSON_HELP.into(),
        (_, Type::Interval | Type::Calendar) => "write an interval, such as INTERVAL '1 minute'".into(),
        (Type::Int | Type::Float, Type::Timestamp | Type::Local) => "convert epoch seconds with to_timestamp(x)".into(),
        (_, Type::Bool) => "write a condition, such as `x > 0` or `x IS NOT NULL`".into(),
        (_, Type::List | Type::Array(_) | Type::LocalList) => {
            "build a list with ARRAY[...] or string_to_array(...)".into()
        }
        _ => format!("add a cast, such as `x::{to}`"),
    }
}

/// Converts all operands to their common type, and returns it. `context` names the construct in an error.
pub(crate) fn unify(operands: &mut [Operand], context: &str) -> Result<Type, SqlError> {
    let mut common = Type::Unknown;
    adopt_literals(operands);
    for operand in &*operands {
        // An int literal such as `0` needs no 19 digits.
        let literal = operand
            .node
            .as_constant()
            .and_then(Value::as_i64)
            .filter(|_| operand.ty == Type::Int && common.is_decimal());
        let ty = literal.map_or(operand.ty, |number| Type::decimal(Decimal::from(number).whole_digits(), 0));
        if let Some(both) = common.common(ty) {
            common = both;
        } else {
            let span = operands[0].span.union(&operand.span);
            let error = SqlError::new(format!("{context} cannot combine {common} and {}", operand.ty), span);
            let (from, to) = if common == Type::Text { (common, operand.ty) } else { (operand.ty, common) };
            return Err(error.of_types([from, to]).help(conversion_help(from, to)));
        }
    }
    if common == Type::Unknown {
        common = Type::Text;
    }
    for operand in operands {
        *operand = operand.clone().coerce(common)?;
    }
    Ok(common)
}
