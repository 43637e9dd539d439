//! Parses the statements of a script. Queries and expressions stay text, which `squall-sql` parses later.

pub(super) mod ast;
mod columns;
mod cursor;
pub(super) mod lexer;
mod statements;

pub(super) use statements::parse;
