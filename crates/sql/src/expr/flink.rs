//! Binds expressions in Flink's dialect. An operand's [`Origin`] carries its type in Flink.

use sqlparser::ast::{self, CastKind, Expr as Ast};
use sqlparser::tokenizer::Span;
use squall_types::{DataType, Shape, Value};

use super::bind::{Binder, Origin};
use super::json_null::Traced;
use super::node::{Bound, Operand};
use super::types::Type;
use super::{literal, logic, members, nested};
use crate::SqlError;
use crate::functions::flink::types::{Kind, Narrow, Typed};
use crate::functions::flink::{self, Call, table};
use crate::shadowing::called_name;

/// The function that divides a sum by a count. The planner writes it for `avg`.
pub(crate) const AVG: &str = "MEAN_OF";

impl Origin {
    pub fn narrow(&self) -> Narrow {
        if let Self::Narrow(narrow) = self { *narrow } else { Narrow::None }
    }
}

fn typed((operand, origin): &Traced) -> Typed {
    Typed { operand: operand.clone(), narrow: origin.narrow() }
}

impl Binder<'_> {
    fn finish(&mut self, Typed { operand, narrow }: Typed) -> Operand {
        self.next_origin = Origin::Narrow(narrow);
        operand
    }

    /// Returns `true` if the dialect has its own entry for a function.
    pub(super) fn has_entry(&self, name: &str) -> bool {
        self.env.is_flink() && table::find(name).is_some()
    }

    /// Compiles a call as the dialect's table says. Returns `None` if the default dialect applies.
    pub(super) fn call_in_dialect(
        &mut self,
        name: &str,
        args: &[Traced],
        span: Span,
    ) -> Result<Option<Operand>, SqlError> {
        let Some(entry) = table::find(name).filter(|_| self.env.is_flink()) else { return Ok(None) };

        let mut call = Call { name, args: Vec::new(), span };
        for arg in args {
            // The members of a JSON value have no type, and Flink's functions mostly take text.
            let operand = members::adapt(arg.clone(), Type::Text)?;
            let operand = if name.starts_with("array") { nested::as_list((operand, arg.1.clone())) } else { operand };
            call.args.push(Typed { operand, narrow: arg.1.narrow() });
        }

        let compiled = match &self.env.functions.zone {
            Some(zone) => zone.call(entry, call)?,
            None => entry.compile(&call)?,
        };
        let Some(result) = compiled else { return Ok(None) };
        if name == "str_to_map" {
            self.next_origin = DataType::nested(Shape::Map(DataType::Text)).map_or(Origin::Other, Origin::Nested);
            return Ok(Some(result.operand));
        }
        Ok(Some(self.finish(result)))
    }

    /// Converts instants to the session's zone if they are compared with a value that names a local time.
    pub(super) fn localize_compared(&self, operands: &mut [Traced]) {
        let Some(zone) = &self.env.functions.zone else { return };

        let instants = operands.iter().filter(|operand| flink::zone::is_instant(&typed(operand))).count();
        if (1..operands.len()).contains(&instants) {
            for operand in operands {
                operand.0 = zone.to_local(typed(operand)).operand;
            }
        }
    }

    /// Casts the numbers in the list of `IN` to the type of the tested one, which is first. Flink does so even if that
    /// changes their values.
    pub(super) fn convert_listed(&self, operands: &mut [Traced]) -> Result<(), SqlError> {
        let number = |operand: &Traced| typed(operand).kind().filter(|kind| kind.is_number());
        let Some((tested, items)) = operands.split_first_mut().filter(|_| self.env.is_flink()) else { return Ok(()) };
        let Some(to) = number(tested) else { return Ok(()) };

        for item in items {
            let is_alike = matches!((number(item), to), (None, _) | (Some(Kind::Decimal(..)), Kind::Decimal(..)));
            if !is_alike && let Some(converted) = flink::cast::cast(&typed(item), None, to, false)? {
                *item = (converted.operand, Origin::Narrow(converted.narrow));
            }
        }
        Ok(())
    }

    /// Converts numbers that are compared with a `FLOAT` to their common type, because its text is not its value.
    pub(super) fn widen_compared(
        &self,
        operands: &mut [Traced],
        common: fn(Kind, Kind) -> Option<Kind>,
    ) -> Result<(), SqlError> {
        if !self.env.is_flink() || operands.iter().all(|operand| typed(operand).kind() != Some(Kind::Real)) {
            return Ok(());
        }

        let mut values = Vec::from_iter(operands.iter().map(typed));
        flink::cast::to_common(&mut values, common)?;
        for (operand, value) in operands.iter_mut().zip(values) {
            operand.0 = value.operand;
        }
        Ok(())
    }

    /// Compiles `nullif` of two numbers, whose result has the type of the first.
    pub(super) fn nullif_in_dialect(&mut self, args: &[Traced], span: Span) -> Result<Option<Operand>, SqlError> {
        let is_number = |operand: &Traced| typed(operand).kind().is_some_and(Kind::is_number);
        let [value, other] = args else { return Ok(None) };
        if !self.env.is_flink() || !is_number(value) || !is_number(other) {
            return Ok(None);
        }

        let is_equal = match self.call_in_dialect("=", args, span)? {
            Some(is_equal) => is_equal,
            None => logic::in_list(vec![value.0.clone(), other.0.clone()], span)?,
        };
        let null = Operand::constant(Value::Null, value.0.ty, span);
        let operand = logic::case(None, vec![is_equal], vec![null, value.0.clone()], span)?;
        Ok(Some(self.finish(Typed { operand, narrow: value.1.narrow() })))
    }

    /// Binds the operand of a `CAST` to a number. If that is the text of another number, Flink skips the text.
    ///
    /// Returns `None` for any other cast.
    pub(super) fn bind_through_text(
        &mut self,
        kind: &CastKind,
        mut operand: &Ast,
        to: &ast::DataType,
    ) -> Result<Option<Traced>, SqlError> {
        while let Ast::Nested(inner) = operand {
            operand = inner;
        }
        let Ast::Cast { kind: CastKind::Cast, expr: inner, data_type, format: None } = operand else {
            return Ok(None);
        };
        let is_to_number = *kind == CastKind::Cast && Kind::named(to).is_some_and(Kind::is_number);
        if !self.env.is_flink() || !is_to_number || Kind::named(data_type) != Some(Kind::TEXT) {
            return Ok(None);
        }

        let value = self.bind_traced(inner)?;
        if typed(&value).kind() == Some(Kind::Real) {
            let error = SqlError::new("Flink's cast of a FLOAT's text to a number is not supported", value.0.span);
            return Err(error.help("Flink skips the text only in some expressions; cast directly, or append || ''"));
        }
        if typed(&value).kind().is_some_and(Kind::is_number) {
            return Ok(Some(value));
        }

        let text = self.convert(operand, inner, value, &CastKind::Cast, data_type)?;
        self.next_origin = Origin::Other;
        Ok(Some((text, Origin::Other)))
    }

    /// Compiles a number, if the expression is one and the dialect is Flink's.
    pub(super) fn literal_in_dialect(&mut self, expr: &Ast, span: Span) -> Option<Operand> {
        let digits = literal::digits(expr).filter(|_| self.env.is_flink() && !matches!(expr, Ast::Nested(_)))?;
        flink::cast::literal(&digits, span).map(|number| self.finish(number))
    }

    /// Compiles `CAST` and `TRY_CAST` between Flink's types. `::` is not Flink's syntax, and keeps its meaning.
    pub(super) fn cast_in_dialect(
        &mut self,
        kind: &CastKind,
        value: &Traced,
        to: &ast::DataType,
    ) -> Result<Option<Operand>, SqlError> {
        let Some(to) = Kind::named(to).filter(|_| self.env.is_flink() && *kind != CastKind::DoubleColon) else {
            return Ok(None);
        };

        let result = self.cast_in_zone(typed(value), value.1.nested(), to, *kind == CastKind::TryCast)?;
        // The default dialect converts the other types, such as JSON, and its result has the type that was named.
        self.next_origin = Origin::Narrow(to.narrow());
        Ok(result.map(|result| result.operand))
    }

    fn cast_in_zone(&self, value: Typed, nested: Option<DataType>, to: Kind, lenient: bool) -> flink::Compiled {
        let cast = |from: &Typed, to| flink::cast::cast(from, nested, to, lenient);
        match &self.env.functions.zone {
            Some(zone) => zone.cast(value, to, &cast),
            None => cast(&value, to),
        }
    }

    /// Gives a literal such as `TIMESTAMP '2026-01-31 12:00:00.5'` as many places as it has.
    pub(super) fn narrow_time_literal(&mut self, name: &ast::DataType, text: &str) {
        if self.env.is_flink() && matches!(Kind::named(name), Some(Kind::Time(Narrow::Local(_)))) {
            let places = text
                .split_once('.')
                .map_or(0, |(_, digits)| digits.bytes().take(9).take_while(u8::is_ascii_digit).count());
            self.next_origin = Origin::Narrow(Narrow::Local(places as u8));
        }
    }

    /// Converts the operands of which one is chosen to their common type in Flink, and records that type.
    pub(super) fn unify_in_dialect(&mut self, operator: &str, operands: &mut [Traced]) -> Result<(), SqlError> {
        if !self.env.is_flink() || !matches!(self.next_origin, Origin::Other) {
            return Ok(());
        }

        let mut values = Vec::from_iter(operands.iter().map(typed));
        let date = values.iter().find(|value| value.kind() == Some(Kind::Date));
        if let Some(date) = date.filter(|_| values.iter().any(|value| matches!(value.kind(), Some(Kind::Time(_))))) {
            let error = SqlError::new(
                format!("Flink's {operator} of a date and a timestamp is not supported"),
                date.operand.span,
            );
            return Err(error.help("cast them to one type"));
        }

        // `IF` has the type of its first timestamp.
        if operator == "if"
            && let [first, second] = &mut values[..]
            && let Some(to @ Kind::Time(_)) = first.kind()
            && matches!(second.kind(), Some(Kind::Time(_)))
            && let Some(converted) = self.cast_in_zone(second.clone(), None, to, false)?
        {
            *second = converted;
        }
        if let Some(zone) = &self.env.functions.zone {
            if operator != "coalesce" {
                let span = Span::union_iter(values.iter().map(|value| value.operand.span));
                flink::zone::refuse_mixed(operator, values.iter().map(|value| value.narrow), span)?;
            }
            zone.unify(&mut values);
        }

        let is_case = operator.eq_ignore_ascii_case("case") || operator == "if";
        let common = if is_case { Kind::first_common } else { Kind::common };
        self.next_origin = Origin::Narrow(flink::cast::to_common(&mut values, common)?);
        for (operand, value) in operands.iter_mut().zip(values) {
            operand.0 = value.operand;
        }
        Ok(())
    }

    /// Gives the result of an aggregate its type in Flink. The scope has reported that of the aggregate's argument.
    pub(super) fn aggregate_in_dialect(&mut self, expr: &Ast, result: Operand) -> Bound {
        let Ast::Function(function) = expr else { return Ok(result) };
        let Some(name) = called_name(function).filter(|_| self.env.is_flink()) else { return Ok(result) };

        Ok(match name.value.to_lowercase().as_str() {
            "sum" if !self.is_averaging => {
                flink::number::sum(Typed { operand: result, narrow: self.origin.narrow() }).operand
            }
            "count" | "approx_count_distinct" | "row_number" | "rank" | "dense_rank" => {
                self.origin = Origin::Other;
                result
            }
            _ => result,
        })
    }
}
