//! Warns of expressions that are valid in Flink, but have another value there.

use sqlparser::ast::{self, CastKind, Expr as Ast, FunctionArguments, UnaryOperator};

use super::bind::Binder;
use super::literal;
use super::types::Type;

impl Binder<'_> {
    pub(super) fn compare_call_with_flink(&self, expr: &Ast) {
        self.warn_of(expr, || match expr {
            Ast::Substring { substring_from: Some(start), .. } if is_below_one(start) => Some(
                "starts before the text, where Flink reads 0 as 1 and counts a negative start from the end; start at 1, \
                 or use right(s, n)",
            ),
            _ if is_call(expr, &["regexp_replace"], 3) => {
                Some("replaces only the first match, where Flink replaces all; add the flag 'g'")
            }
            _ if is_call(expr, &["log"], 1) => Some("has base 10, where Flink uses e; write ln(x) or log10(x)"),
            _ => None,
        });
    }

    pub(super) fn compare_cast_with_flink(&self, expr: &Ast, from: Type, to: Type) {
        // Flink has neither `::` nor the type `text`.
        let Ast::Cast { kind: CastKind::Cast | CastKind::TryCast, expr: operand, data_type, .. } = expr else { return };

        self.warn_of(expr, || match (from, to) {
            _ if *data_type == ast::DataType::Text => None,
            (Type::Float | Type::Numeric | Type::Decimal(_, 1..), Type::Int) if !is_whole(operand) => {
                Some("rounds, where Flink drops the fraction; cast trunc(x) or round(x)")
            }
            (Type::Timestamp | Type::Local, Type::Text) => {
                Some("can differ from Flink's text in its zone and trailing zeros; use DATE_FORMAT")
            }
            (Type::Bool, Type::Text) => {
                Some("is in lower case, where Flink writes TRUE or FALSE; write upper(x::text)")
            }
            _ => None,
        });
    }

    fn warn_of(&self, expr: &Ast, difference: impl FnOnce() -> Option<&'static str>) {
        if self.env.functions.compares_with_flink
            && let Some(difference) = difference()
        {
            self.env.rules().warn(format!("{} {difference}", expr.to_string().replace(char::is_control, " ")));
        }
    }
}

fn is_call(expr: &Ast, names: &[&str], arguments: usize) -> bool {
    let Ast::Function(ast::Function { name, args: FunctionArguments::List(list), .. }) = expr else { return false };
    list.args.len() == arguments && names.contains(&name.to_string().to_ascii_lowercase().as_str())
}

fn is_below_one(start: &Ast) -> bool {
    matches!(start, Ast::UnaryOp { op: UnaryOperator::Minus, .. }) || literal::digits(start).is_some_and(|it| it == "0")
}

fn is_whole(number: &Ast) -> bool {
    match number {
        Ast::Nested(inner) => is_whole(inner),
        Ast::Floor { .. } | Ast::Ceil { .. } => true,
        Ast::Extract { field, .. } => !matches!(field, ast::DateTimeField::Second | ast::DateTimeField::Epoch),
        _ => is_call(number, &["ceiling", "round", "trunc"], 1),
    }
}
