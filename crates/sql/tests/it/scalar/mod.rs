//! Tests of scalar expressions.

mod behaviour;
mod blocks;
mod grammar;
mod hashtags;
mod limits;
mod oracle;
mod patterns;
mod types;

use squall_sql::sqlparser::ast::Ident;
use squall_sql::{Environment, Expr, Scope, SqlError, bind, parse_expr};
use squall_types::{DataType, Value};

/// A scope with a fixed list of columns.
struct Columns<'a>(&'a [(&'a str, DataType)]);

impl Scope for Columns<'_> {
    fn column(&mut self, name: &[Ident]) -> Result<(usize, DataType), SqlError> {
        let name = name.last().expect("a name has a part");
        let index = self.0.iter().position(|column| column.0 == name.value);
        index.map(|index| (index, self.0[index].1)).ok_or_else(|| {
            SqlError::new("unknown column", name.span).with_kind(squall_sql::SqlErrorKind::UnknownColumn)
        })
    }
}

fn compile(sql: &str, columns: &[(&str, DataType)], env: &Environment) -> Result<Expr, SqlError> {
    bind(&parse_expr(sql)?, &mut Columns(columns), env)
}

/// Evaluates an expression that reads no column, and returns its value or its error message.
fn eval(sql: &str) -> Result<Value, String> {
    let expr = compile(sql, &[], &Environment::default()).map_err(|error| error.message)?;
    expr.eval(&[]).map_err(|error| error.to_string())
}

/// A seeded SplitMix64 generator.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ mixed >> 31) as usize % limit
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }
}
