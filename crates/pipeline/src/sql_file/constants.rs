//! Gives an input to each `INSERT` that reads no table, such as one with `VALUES`.
//!
//! The statement joins its rows with a source of one row. That source depends on the statement's text, so the rows are
//! written once, and again after each edit of them.

use squall::DataType;
use xxhash_rust::xxh3::xxh3_64;

use super::syntax::ast::{Column, ColumnKind, Property, Script, Table, Word};
use super::syntax::lexer::tokens;
use super::text::{Sql, identifier};

pub(super) fn add_inputs(script: &mut Script) {
    for insert in &mut script.inserts {
        if !squall_sql::inputs(&insert.query.text).is_ok_and(|inputs| inputs.is_empty()) {
            continue;
        }

        let words = Vec::from_iter(tokens(&insert.query.text).map(|token| token.text));
        let hash = xxh3_64(words.join(" ").as_bytes()) >> 32;
        let name = Word::new(format!("{}-values-{hash:08x}", insert.table.text), &insert.table.span);

        let start = format!("SELECT constants.* FROM {} CROSS JOIN (\n", identifier(&name.text));
        let mut query = Sql::new(start, &insert.query.span);
        query.append(&insert.query).push("\n) AS constants");
        insert.query = query;
        insert.is_constant = true;

        if script.tables.iter().all(|table| !table.name.is(&name.text)) {
            script.tables.push(one_row(name));
        }
    }
}

/// Returns a table with one row. Its column has the table's name, so that an edit does not take it for a renamed one.
fn one_row(name: Word) -> Table {
    let options = [("connector", "datagen"), ("number-of-rows", "1")];
    let options = options.map(|(key, value)| Property::implied(key, Word::new(value, &name.span))).into();

    let column = Column { name: name.clone(), kind: ColumnKind::Physical(DataType::Int.into()), is_required: false };
    Table { name, columns: vec![column], options, ..Table::default() }
}
