//! Parses statements. An error ends only its statement, so one check reports several.

use std::collections::BTreeSet;

use super::ast::{ColumnKind, Insert, Property, Script, Syntax, Table, View, Word};
use super::cursor::{Cursor, MAX_ITEMS, starts_with};
use super::lexer::{self, Kind, Token};
use crate::codes;
use crate::keys::Dialect;
use crate::problem::Problems;
use crate::sql_file::text::{Sql, identifier};

const MAX_STATEMENTS: usize = 512;
/// The name of the sink that prints a `SELECT` statement.
const PRINTED: &str = "select";
/// The hints that can change results. Others only choose a plan.
const REFUSED_HINTS: [&str; 3] = ["OPTIONS", "STATE_TTL", "LOOKUP"];
/// The statements that only prepare or inspect a client's session. A function from a jar is refused where it is created.
const WITHOUT_EFFECT: [&str; 6] = ["ADD JAR", "REMOVE JAR", "SHOW", "DESCRIBE", "DESC", "EXPLAIN"];
/// The parts of a table that `LIKE` can leave out.
const LIKE_PARTS: [&str; 7] = ["ALL", "CONSTRAINTS", "GENERATED", "METADATA", "OPTIONS", "PARTITIONS", "WATERMARKS"];

/// Returns the valid statements of a script, and reports the others.
pub(crate) fn parse(text: &str, problems: &mut Problems) -> Script {
    // The dialect decides the types of columns, and can be set after them.
    let dialect = parse_in(None, text, &mut Problems::default()).dialect();
    parse_in(dialect, text, problems)
}

fn parse_in(dialect: Option<Dialect>, text: &str, problems: &mut Problems) -> Script {
    let mut script = Script::default();
    let (comments, tokens): (Vec<_>, Vec<_>) = lexer::tokens(text).partition(|token| token.kind == Kind::Comment);
    comments.iter().for_each(|comment| check_hint(comment, problems));

    if let Some(open) = tokens.last().filter(|token| token.kind == Kind::Unclosed) {
        let problem = problems.at(&open.span(), "syntax error: a quote or comment is not closed");
        problem.code(codes::INVALID_SQL).help("close it here or earlier; write '' for a quote inside a string");
        return script;
    }

    for (index, rest) in tokens.split(|token| token.is(";")).filter(|rest| !rest.is_empty()).enumerate() {
        if index == MAX_STATEMENTS {
            let message = format!("the file has more than {MAX_STATEMENTS} statements");
            problems.at(&rest[0].span(), message).help("split it into several pipelines");
            break;
        }

        let mut cursor = Cursor { script: text, rest, end: rest[rest.len() - 1].span(), dialect, problems };
        if cursor.statement(&mut script).is_some() && !cursor.rest.is_empty() {
            cursor.expected::<()>("`;`");
        }
    }
    script
}

fn check_hint(comment: &Token<'_>, problems: &mut Problems) {
    let Some(body) = comment.text.strip_prefix("/*+") else { return };
    if let Some(hint) = REFUSED_HINTS.iter().find(|hint| lexer::tokens(body).any(|token| token.is(hint))) {
        let problem = problems.at(&comment.span(), format!("the hint {hint} is not supported"));
        problem.help("remove it, and use the table's WITH or SET 'table.exec.state.ttl'");
    }
}

impl Cursor<'_> {
    fn statement(&mut self, script: &mut Script) -> Option<()> {
        // All inserts of a file run together, so a statement set changes nothing.
        self.accept_any(&["EXECUTE STATEMENT SET BEGIN", "BEGIN STATEMENT SET", "EXECUTE", "END"]);
        let span = self.span();

        if self.rest.is_empty() {
            Some(())
        } else if self.accept("CREATE") {
            self.create(script)
        } else if self.accept("INSERT INTO") {
            self.insert(script)
        } else if self.accept("SET") {
            self.property().map(|setting| script.settings.push(setting))
        } else if self.sees("SELECT") || self.sees("WITH") {
            self.select(script)
        } else if self.accept_any(&["DROP TEMPORARY", "DROP MATERIALIZED", "DROP"]) {
            self.drop_unknown(script)
        } else if self.accept_any(&WITHOUT_EFFECT) {
            let rest = std::mem::take(&mut self.rest);
            script.unused_values.extend(rest.iter().filter(|token| token.kind == Kind::String).map(Token::span));
            Some(())
        } else if self.sees("INSERT OVERWRITE") {
            self.refuse(&span, "INSERT OVERWRITE is not supported", "use INSERT INTO with an empty target")
        } else {
            self.refuse(&span, "this statement is not supported", "use CREATE, INSERT INTO, SELECT or SET")
        }
    }

    /// Accepts the `DROP` with which a script clears a name before it defines it.
    fn drop_unknown(&mut self, script: &Script) -> Option<()> {
        if !self.accept_any(&["TABLE", "SOURCE", "SINK", "VIEW"]) {
            return self.expected("TABLE, SOURCE, SINK or VIEW");
        }
        self.accept("IF EXISTS");
        let name = self.object_name()?;
        self.accept("CASCADE");

        if script.names().any(|known| known.is(&name.text)) {
            return self.refuse(
                &name.span,
                "a file cannot drop its own table or view",
                "remove the definition instead",
            );
        }
        Some(())
    }

    fn object_name(&mut self) -> Option<Word> {
        let name = self.name()?;
        if self.sees(".") {
            return self.refuse(&name.span, "a pipeline has no catalogs or schemas", "write only the last name");
        }
        Some(name)
    }

    fn new_name(&mut self, script: &Script) -> Option<Word> {
        self.accept("IF NOT EXISTS");
        let name = self.object_name()?;
        if script.names().any(|known| known.is(&name.text)) {
            return self.refuse(&name.span, format!("`{}` is defined twice", name.text), "rename or remove one");
        }
        Some(name)
    }

    fn query(&mut self) -> Option<Sql> {
        self.sql(|rest| ["WITH (", "INSERT INTO", "CREATE TABLE", "CREATE VIEW"].iter().any(|it| starts_with(rest, it)))
    }

    fn insert(&mut self, script: &mut Script) -> Option<()> {
        let table = self.object_name()?;
        let has_columns = self.sees("(") && !["( SELECT", "( WITH", "( ("].iter().any(|start| self.sees(start));
        let columns = if has_columns { self.list(Self::name)? } else { Vec::new() };

        script.inserts.push(Insert { table, columns, query: self.query()?, is_constant: false });
        Some(())
    }

    fn select(&mut self, script: &mut Script) -> Option<()> {
        let mut name = Word::new(PRINTED, &self.span());
        let mut options = vec![Property::implied("connector", Word::new("print", &name.span))];

        // The rows of later statements are labelled, because all are printed together.
        let earlier = script.tables.iter().filter(|table| table.name.text.split('-').next() == Some(PRINTED)).count();
        if earlier > 0 {
            name.text = format!("{PRINTED}-{}", earlier + 1);
            options.push(Property::implied("print-identifier", name.clone()));
        }

        script.inserts.push(Insert {
            table: name.clone(),
            columns: Vec::new(),
            query: self.query()?,
            is_constant: false,
        });
        let syntax = if self.dialect == Some(Dialect::Arroyo) { Syntax::Arroyo } else { Syntax::Flink };
        script.tables.push(Table { name, options, syntax, dialect: self.dialect, ..Table::default() });
        Some(())
    }

    fn create(&mut self, script: &mut Script) -> Option<()> {
        self.accept("OR REPLACE");
        self.accept_any(&["TEMPORARY", "TEMP"]);

        if self.accept("TABLE") {
            self.table(script, Syntax::Flink)
        } else if self.accept("SOURCE") {
            self.table(script, Syntax::RisingWave)
        } else if self.accept("SINK") {
            self.sink(script)
        } else if self.accept("VIEW") {
            self.view(script, false)
        } else if self.accept("MATERIALIZED VIEW") {
            self.view(script, true)
        } else if self.sees("SECRET") {
            self.refuse(&self.span(), "a file cannot create a secret", "store it with `squall secrets set`")
        } else {
            let message = "only a TABLE, SOURCE, SINK, VIEW or MATERIALIZED VIEW can be created";
            self.refuse(&self.span(), message, "remove this statement")
        }
    }

    fn view(&mut self, script: &mut Script, is_materialized: bool) -> Option<()> {
        let name = self.new_name(script)?;
        let columns = if self.sees("(") { self.list(Self::name)? } else { Vec::new() };
        self.skip_comment_clause()?;
        self.expect("AS")?;

        let mut query = self.query()?;
        if !columns.is_empty() {
            let names = Vec::from_iter(columns.iter().map(|column| identifier(&column.text)));
            let mut renamed = Sql::new("SELECT * FROM (", &query.span);
            renamed.append(&query).push(&format!(") AS q({})", names.join(", ")));
            query = renamed;
        }

        script.views.push(View { name, query, is_materialized });
        Some(())
    }

    fn sink(&mut self, script: &mut Script) -> Option<()> {
        let name = self.new_name(script)?;
        let query = if self.accept("FROM") {
            let input = self.object_name()?;
            let mut query = Sql::new("SELECT * FROM ", &input.span);
            query.copy(self.script, input.span);
            query
        } else {
            self.expect("AS")?;
            self.query()?
        };

        script.inserts.push(Insert { table: name.clone(), columns: Vec::new(), query, is_constant: false });
        self.clauses(script, Table { name, syntax: Syntax::RisingWave, ..Table::default() })
    }

    fn table(&mut self, script: &mut Script, syntax: Syntax) -> Option<()> {
        let mut table = Table { name: self.new_name(script)?, syntax, ..Table::default() };
        if self.sees("(") {
            self.list(|cursor| cursor.element(&mut table))?;
        }
        self.clauses(script, table)
    }

    /// Reads the clauses after the columns, and adds the table to the script.
    fn clauses(&mut self, script: &mut Script, mut table: Table) -> Option<()> {
        loop {
            if table.columns.len().max(table.options.len()) > MAX_ITEMS {
                let message = format!("the table has more than {MAX_ITEMS} columns or options");
                return self.refuse(&table.name.span, message, "remove some");
            }

            self.skip_comment_clause()?;
            if self.accept("WITH") {
                table.options.extend(self.list(Self::property)?);
            } else if self.accept("INCLUDE") {
                table.columns.push(self.included()?);
            } else if self.accept("FORMAT") {
                self.format(&mut table)?;
            } else if self.accept("ROW FORMAT") {
                self.row_format(&mut table)?;
            } else if self.accept("LIKE") {
                self.like(script, &mut table)?;
            } else if self.accept("FROM") {
                table.syntax = Syntax::RisingWave;
                table.options.extend(self.earlier_table(script)?.options.iter().cloned());
                self.expect("TABLE")?;
                table.options.push(Property::implied("table.name", self.string()?));
            } else if self.accept("AS") {
                script.inserts.push(Insert {
                    table: table.name.clone(),
                    columns: Vec::new(),
                    query: self.query()?,
                    is_constant: false,
                });
                break;
            } else if self.accept("PARTITIONED BY") {
                table.partitions = self.list(Self::name)?;
            } else if !self.accept("APPEND ONLY") {
                break;
            }
        }

        self.refuse_repeated_columns(&table)?;

        // As in Flink, the last value of an option applies.
        let mut seen = BTreeSet::new();
        for option in std::mem::take(&mut table.options).into_iter().rev() {
            if seen.insert(option.key.text.clone()) {
                table.options.insert(0, option);
            } else {
                script.unused_values.push(option.value.span);
            }
        }

        let is_arroyo = ["type", "bootstrap_servers"].iter().any(|key| table.option(key).is_some());
        table.syntax = match self.dialect {
            Some(Dialect::Arroyo) => Syntax::Arroyo,
            Some(Dialect::RisingWave) => Syntax::RisingWave,
            _ if table.syntax == Syntax::Flink && is_arroyo => Syntax::Arroyo,
            _ => table.syntax,
        };

        table.dialect = self.dialect;
        script.tables.push(table);
        Some(())
    }

    fn refuse_repeated_columns(&mut self, table: &Table) -> Option<()> {
        let mut seen = BTreeSet::new();
        match table.columns.iter().map(|column| &column.name).find(|name| !seen.insert(&name.text)) {
            Some(name) => self.refuse(&name.span, format!("the column `{}` appears twice", name.text), "remove one"),
            None => Some(()),
        }
    }

    fn format(&mut self, table: &mut Table) -> Option<()> {
        table.syntax = Syntax::RisingWave;
        table.options.push(Property::implied("FORMAT", self.name()?));

        self.expect("ENCODE")?;
        table.options.push(Property::implied("ENCODE", self.name()?));
        if self.sees("(") {
            table.options.extend(self.list(Self::property)?);
        }
        if self.accept("KEY ENCODE") {
            table.options.push(Property::implied("key.format", self.name()?));
        }
        Some(())
    }

    /// Reads RisingWave's older form of `FORMAT`, such as `ROW FORMAT UPSERT_JSON`.
    fn row_format(&mut self, table: &mut Table) -> Option<()> {
        let Word { text, span } = self.name()?;
        let (format, encoding) = text.split_once('_').unwrap_or(("PLAIN", &text));
        if !encoding.eq_ignore_ascii_case("JSON") {
            return self.refuse(
                &span,
                "ROW FORMAT is supported only for JSON",
                "write FORMAT ... ENCODE ... (options)",
            );
        }

        table.syntax = Syntax::RisingWave;
        table.options.push(Property::implied("FORMAT", Word::new(format, &span)));
        table.options.push(Property::implied("ENCODE", Word::new(encoding, &span)));
        Some(())
    }

    fn earlier_table<'s>(&mut self, script: &'s mut Script) -> Option<&'s Table> {
        let name = self.object_name()?;
        script.templates.push(name.clone());

        let found = script.table(&name.text);
        found.or_else(|| self.refuse(&name.span, format!("unknown table `{}`", name.text), "define it earlier"))
    }

    fn like(&mut self, script: &mut Script, table: &mut Table) -> Option<()> {
        let mut base = self.earlier_table(script)?.clone();

        let mut rules = Vec::new();
        if self.accept("(") {
            while !self.accept(")") {
                let includes = self.accept_any(&["INCLUDING", "OVERWRITING"]);
                if !includes {
                    self.expect("EXCLUDING")?;
                }
                let part = LIKE_PARTS.into_iter().find(|part| self.accept(part));
                rules.push((part.or_else(|| self.expected(&LIKE_PARTS.join(", ")))?, includes));
                self.accept(",");
            }
        }
        let rule = |part: &str| rules.iter().find(|(own, _)| *own == part).map(|(_, includes)| *includes);
        let includes = |part: &str| rule(part).or_else(|| rule("ALL")).unwrap_or(true);

        base.columns.retain(|column| match column.kind {
            ColumnKind::Physical(_) => true,
            ColumnKind::Metadata { .. } => includes("METADATA"),
            ColumnKind::Computed(_) | ColumnKind::Arrival => includes("GENERATED"),
        });
        for column in std::mem::replace(&mut table.columns, base.columns) {
            match table.columns.iter_mut().find(|inherited| inherited.name.text == column.name.text) {
                Some(inherited) => *inherited = column,
                None => table.columns.push(column),
            }
        }

        base.options.retain(|option| includes("OPTIONS") && table.option(&option.key.text).is_none());
        table.options.append(&mut base.options);

        if table.key.is_empty() && includes("CONSTRAINTS") {
            table.key = base.key;
        }
        if table.partitions.is_empty() && includes("PARTITIONS") {
            table.partitions = base.partitions;
        }
        if table.watermark.is_none() && includes("WATERMARKS") {
            table.watermark = base.watermark;
        }
        Some(())
    }
}
