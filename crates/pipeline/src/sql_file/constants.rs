//! Gives an input to each `INSERT` that reads no table, such as one with `VALUES`.
//!
//! A query emits its constant rows itself, but a bolt must have an input. It gets a source that ends at once.

use squall::DataType;

use super::syntax::ast::{Column, ColumnKind, Property, Script, Table, Word};
use super::text::{Sql, identifier};

pub(super) fn add_inputs(script: &mut Script) {
    for insert in &mut script.inserts {
        if !squall_sql::inputs(&insert.query.text).is_ok_and(|inputs| inputs.is_empty()) {
            continue;
        }

        let name = Word::new(format!("{}-values", insert.table.text), &insert.table.span);
        let start = format!("WITH squall_unused AS (SELECT * FROM {}) SELECT * FROM (\n", identifier(&name.text));
        let mut query = Sql::new(start, &insert.query.span);
        query.append(&insert.query).push("\n) AS constants");
        insert.query = query;
        insert.is_constant = true;

        if script.tables.iter().all(|table| !table.name.is(&name.text)) {
            script.tables.push(one_row(name));
        }
    }
}

/// Returns a table with one row. Its column has the table's name, so that an edit cannot confuse two such sources.
fn one_row(name: Word) -> Table {
    let options = [("connector", "datagen"), ("number-of-rows", "1")];
    let options = options.map(|(key, value)| Property::implied(key, Word::new(value, &name.span))).into();

    let column = Column { name: name.clone(), kind: ColumnKind::Physical(DataType::Int.into()), is_required: false };
    Table { name, columns: vec![column], options, ..Table::default() }
}
