//! Checks the options of each spout, bolt, sink and table, and records the columns of its streams.

use std::collections::BTreeMap;

use squall::{Column, DataType};
use squall_connectors::registry::{OptionError, missing_feature, missing_sink_option};
use squall_formats::Fields;
use squall_operators::{ChangesOptions, Delivery, OperatorInput, OperatorOptions as _};
use squall_sql::StreamSchema;
use squall_sql::physical::PhysicalNode;

use super::Checker;
use super::graph::{Declared, LATE_HELP, Section, report_sql};
use crate::connectors::ConnectorType;
use crate::document::{Item, Node, span_in_string, write};
use crate::keys::{CommonKeys, Dialect, IMPLICIT_ARRIVAL, InputKey, SinkKeys, SpoutKeys, SqlKeys, TableKeys};
use crate::model::{Component, Kind, Operators, Table, owner};
use crate::operators::{OPERATORS, OperatorType};
use crate::options::{keys_of, schema_of};
use crate::plan::Reading;
use crate::problem::Problems;

/// Returns `type` and the keys of the given schemas.
fn other_keys(schemas: &[serde_json::Value]) -> Vec<String> {
    schemas.iter().flat_map(keys_of).chain(["type".to_owned()]).collect()
}

/// Finds the connector that a section's `type` names.
fn find_type<'r, T: ?Sized>(
    it: &Declared<'_>,
    known: &'r [ConnectorType<T>],
    problems: &mut Problems,
) -> Option<&'r ConnectorType<T>> {
    let (section, names) = (it.section.name(), known.iter().map(|it| it.name));
    let Some(node) = it.entry.node.get("type") else {
        problems.at(&it.entry.span, format!("{section} `{}` has no `type`", it.id())).suggest("", names);
        return None;
    };
    let name = node.item.to_text().unwrap_or_default();
    let found = known.iter().find(|it| it.name == name);
    if let Some(feature) = missing_feature(&name) {
        problems.at(&node.span, format!("this build has no `{name}` connector")).suggest_feature(feature);
    } else if found.is_none() {
        problems.at(&node.span, format!("unknown {section} type `{name}`")).suggest(&name, names);
    }
    found
}

impl Checker<'_> {
    fn report(&mut self, node: &Node, errors: Vec<OptionError>) {
        for error in errors {
            self.reader.problems.at(&node.span_of(error.key.split('.')), error.message);
        }
    }

    /// Returns the columns in `fields`, so that readers of a section with other errors can still be checked.
    fn declared_columns(node: &Node) -> Option<Vec<Column>> {
        let fields: Fields = serde::Deserialize::deserialize(node.get("fields")?).ok()?;
        // Options such as `key_column` add columns whose types only the connector knows.
        node.entries().iter().all(|entry| !entry.key.ends_with("_column")).then(|| fields.columns())
    }

    pub(super) fn table(&mut self, it: &Declared<'_>) -> Option<Table> {
        let node = &it.entry.node;
        let keys = self.reader.read_own::<TableKeys>(node);
        let found = find_type(it, &self.registry.tables, &mut self.reader.problems);
        let type_name = found.map(|found| found.name);
        let others = other_keys(&[schema_of::<TableKeys>()]);
        let connector = found.and_then(|found| (found.read)(&mut self.reader, node, &others));
        let checked = connector.as_ref().and_then(|it| it.check().map_err(|errors| self.report(node, errors)).ok());
        let columns = checked.or_else(|| Self::declared_columns(node))?;
        self.catalog.tables.insert(it.id().to_owned(), columns.clone());
        self.declare_nominal_types(it, &columns);
        self.declare_flink_types(it, &keys.as_ref()?.flink_types, &columns);
        if keys.as_ref()?.refresh_interval().is_some() {
            self.catalog.env.declare_refreshed(it.id());
        }
        if keys.as_ref()?.refresh_interval().is_some_and(|every| every.as_secs() == 0) {
            self.reader.problems.at(&node.span_of(["refresh"]), "`refresh` must be at least 1s");
        }
        Some(Table { id: it.id().to_owned(), type_name: type_name?, connector: connector?, keys: keys?, columns })
    }

    pub(super) fn component(&mut self, it: &Declared<'_>) -> Option<Component> {
        let node = &it.entry.node;
        self.check_late_inputs(it);
        let mut common = Some(CommonKeys::default());
        if it.section != Section::View {
            common = self.reader.read_own::<CommonKeys>(node);
        }
        if !matches!(it.section, Section::View | Section::Result) {
            self.catalog.streams.insert(format!("{}.rejected", it.id()), StreamSchema::new(squall::rejected_columns()));
        }
        let (type_name, kind) = match it.section {
            Section::Spout => self.spout(it),
            Section::Sink => self.sink(it),
            Section::View => self.view(it),
            Section::Result => self.result(it),
            Section::Bolt | Section::Table => self.bolt(it),
        }?;
        self.bolts.extend((it.section == Section::Bolt).then(|| it.id().to_owned()));
        let mut inputs: Vec<String> = Vec::new();
        for (name, _) in it.inputs() {
            if self.catalog.streams.contains_key(name) && !inputs.contains(name) {
                inputs.push(name.clone());
            }
        }

        let is_bounded = match &kind {
            Kind::Source { connector, .. } => connector.is_bounded(),
            _ => inputs.iter().all(|input| !self.unbounded.contains(owner(input))),
        };
        self.unbounded.extend((!is_bounded).then(|| it.id().to_owned()));

        let id = it.id().to_owned();
        let span = it.entry.span.clone();
        let component = Component { id, span, type_name, common: common?, inputs, is_bounded, kind };
        self.check_counts(&component, node);
        Some(component)
    }

    fn check_counts(&mut self, component: &Component, node: &Node) {
        let CommonKeys { parallelism, tasks, tag, .. } = &component.common;
        let problems = &mut self.reader.problems;
        for (key, count) in [("parallelism", parallelism), ("tasks", tasks)] {
            if component.is_single_task() && count.is_some_and(|count| count > 1) {
                let message = format!("this {} {} runs as one task", component.type_name, component.section());
                problems.at(&node.span_of([key]), message).help(format!("remove `{key}`")).help_in_script =
                    (key == "parallelism").then_some("remove 'scan.parallelism' or 'sink.parallelism'");
            }
        }
        if tasks.is_some() && tasks < parallelism {
            problems.at(&node.span_of(["tasks"]), "`tasks` must be at least `parallelism`");
        }
        if tag.as_ref().is_some_and(String::is_empty) {
            problems.at(&node.span_of(["tag"]), "`tag` must not be empty");
        }
    }

    fn spout(&mut self, it: &Declared<'_>) -> Option<(&'static str, Kind)> {
        let node = &it.entry.node;
        let mut keys = self.reader.read_own::<SpoutKeys>(node);
        let found = find_type(it, &self.registry.sources, &mut self.reader.problems);
        let type_name = found.map(|found| found.name);
        let others = other_keys(&[schema_of::<CommonKeys>(), schema_of::<SpoutKeys>()]);
        let connector = found.and_then(|found| (found.read)(&mut self.reader, node, &others));
        let checked = connector.as_ref().and_then(|it| it.check().map_err(|errors| self.report(node, errors)).ok());
        let mut schema = StreamSchema::new(checked.or_else(|| Self::declared_columns(node))?);
        self.check_field_names(node);
        self.declare_nominal_types(it, &schema.columns);
        if let Some(keys) = &keys {
            self.declare_flink_types(it, &keys.flink_types, &schema.columns);
        }
        if keys.as_ref().is_some_and(|keys: &SpoutKeys| keys.rejected_bytes) {
            let mut settings = squall::SourceSettings::default();
            settings.rejected_bytes = true;
            self.catalog
                .streams
                .insert(format!("{}.rejected", it.id()), StreamSchema::new(settings.rejected_columns()));
        }
        if let Some(key) = connector.as_ref().and_then(|it| it.change_key()) {
            let mut schema = super::upserts::schema(schema, key, node, &mut self.reader.problems);
            if let Some(field) = node.get("event_time").and_then(|it| it.get("field")) {
                schema.version_time = self.time_column(field, &schema.columns);
                // `upserts::check` refuses its readers.
                self.catalog.streams.insert(format!("{}.late", it.id()), StreamSchema::new(schema.columns.clone()));
            }
            self.catalog.streams.insert(it.id().to_owned(), schema);
            return Some((type_name?, Kind::Source { connector: connector?, keys: keys? }));
        }
        if let Some(SpoutKeys { arrival_column, .. }) = &mut keys {
            let implicit = self.need_arrival.contains(it.id()).then(|| IMPLICIT_ARRIVAL.to_owned());
            *arrival_column = arrival_column.take().or(implicit);
            if let Some(name) = arrival_column {
                if schema.columns.iter().any(|column| column.name == *name) {
                    let problem = self
                        .reader
                        .problems
                        .at(&node.span_of(["arrival_column"]), "the source already has this column");
                    problem.help("choose another name");
                }
                schema.arrival_time = Some(schema.columns.len());
                schema.columns.push(Column::new(name.as_str(), DataType::Timestamp));
            }
        }
        if let Some(event_time) = node.get("event_time") {
            let field = event_time.get("field")?;
            // Late rows are behind the watermark, so their stream has no event time.
            self.catalog.streams.insert(format!("{}.late", it.id()), schema.clone());
            schema.event_time = Some(self.time_column(field, &schema.columns)?);
        }
        self.catalog.streams.insert(it.id().to_owned(), schema);
        Some((type_name?, Kind::Source { connector: connector?, keys: keys? }))
    }

    fn declare_nominal_types(&mut self, it: &Declared<'_>, columns: &[Column]) {
        for column in columns {
            if self.nominal.contains(&format!("{}.{}", it.id(), column.name)) {
                self.catalog.env.declare_nominal(it.id(), column);
                self.catalog.env.declare_nominal(&format!("{}.late", it.id()), column);
            }
        }
    }

    fn declare_flink_types(&mut self, it: &Declared<'_>, types: &BTreeMap<String, String>, columns: &[Column]) {
        let problems = &mut self.reader.problems;

        for (name, flink_type) in types {
            let span = it.entry.node.span_of(["flink_types", name]);
            // RisingWave's sinks need to know which timestamps have a zone.
            if !matches!(self.dialect, Dialect::Flink | Dialect::RisingWave) {
                problems.at(&span, "`flink_types` applies only to Flink's dialect").help("set dialect = \"flink\"");
                return;
            }

            let Some(column) = columns.iter().find(|column| column.name == *name) else {
                let known = columns.iter().map(|column| column.name.as_str());
                problems.at(&span, format!("unknown column `{name}`")).suggest(name, known);
                continue;
            };

            let streams = [it.id().to_owned(), format!("{}.late", it.id())];
            let declared =
                streams.iter().try_for_each(|input| self.catalog.env.declare_type(input, column, flink_type));
            if let Err(error) = declared {
                problems.at(&span, &error.message).help = error.help;
            }
        }
    }

    /// Refuses a field name that looks like a column's heading, which belongs in `path`.
    fn check_field_names(&mut self, node: &Node) {
        let is_legal =
            |letter: char| letter.is_ascii_alphanumeric() || !letter.is_ascii() || matches!(letter, '_' | '-' | '.');
        let found_by_name = node.section("fields").iter().filter(|field| field.node.get("path").is_none());
        for field in found_by_name.filter(|field| !field.key.chars().all(is_legal)) {
            self.reader.problems.at(&field.span, format!("invalid field name `{}`", field.key)).help(format!(
                "use letters, digits and _; to read this column, write name = {{ type = ..., path = {} }}",
                write::string(&field.key)
            ));
        }
    }

    fn time_column(&mut self, field: &Node, columns: &[Column]) -> Option<usize> {
        let name = field.as_text()?;
        let problems = &mut self.reader.problems;
        let Some(index) = columns.iter().position(|column| column.name == name) else {
            let known = columns.iter().map(|column| column.name.as_str());
            problems.at(&field.span, format!("unknown field `{name}`")).suggest(name, known);
            return None;
        };
        if columns[index].data_type.base() != DataType::Timestamp {
            let message = format!("the event time `{name}` has type {}", columns[index].data_type);
            let help = format!("declare it as {name} = \"timestamp\", or convert it in a query that has `event_time`");
            problems.at(&field.span, message).help(help);
            return None;
        }
        Some(index)
    }

    fn bolt(&mut self, it: &Declared<'_>) -> Option<(&'static str, Kind)> {
        let node = &it.entry.node;
        let name = node.get("type").map_or(Some("sql".to_owned()), |node| node.item.to_text()).unwrap_or_default();
        let span = node.span_of(["type"]);
        if name == "sql" {
            return Some(("sql", self.query(it)?));
        }
        let Some(operator) = OPERATORS.iter().find(|operator| operator.name == name) else {
            let known = OPERATORS.iter().map(|operator| operator.name).chain(["sql"]);
            self.reader.problems.at(&span, format!("unknown bolt type `{name}`")).suggest(&name, known);
            return None;
        };
        Some((operator.name, self.operator(it, operator)?))
    }

    /// Returns `true` if the columns of all inputs are known.
    fn can_read_inputs(&self, it: &Declared<'_>) -> bool {
        let is_known =
            |name: &String| self.catalog.streams.contains_key(name) || self.catalog.tables.contains_key(name);
        it.inputs.is_some() && it.inputs().iter().all(|(name, _)| is_known(name))
    }

    /// Returns the rows that an operator gets from the stream `name`, and how it gets them if they are changes.
    fn operator_input(
        &mut self,
        it: &Declared<'_>,
        operator: &OperatorType,
    ) -> Option<(StreamSchema, Option<Reading>)> {
        let (name, span) = it.inputs().first()?;
        let schema = self.catalog.streams.get(name)?;
        if !schema.is_updating() {
            return Some((schema.clone(), None));
        }
        let is_python = operator.name == "python";
        if is_python && it.entry.node.get("changes").is_some_and(|node| node.item == Item::Bool(true)) {
            let reading = Reading::by_own_key(Delivery::Changes, schema);
            return Some((StreamSchema::new(Reading::columns(Some(&reading), &schema.columns)), Some(reading)));
        }

        let key = it.entry.node.get("key").map_or(&[][..], Node::one_or_many);
        let key: Vec<_> = key.iter().filter_map(|name| Some(name.as_text()?.to_owned())).collect();
        if operator.name == ChangesOptions::TYPE {
            let reading = Reading::log(schema, &key);
            let mut log = StreamSchema::new(Reading::columns(reading.as_ref().ok(), &schema.columns));
            let reading = reading.map_err(|error| self.report(&it.entry.node, vec![error])).ok()?;

            log.update_key.clone_from(&reading.key);
            return Some((log, Some(reading)));
        }

        if operator.name != "alert" {
            let problem =
                self.reader.problems.at(span, format!("this bolt cannot read `{name}`, which updates its rows"));
            let other = if is_python {
                "set `changes = true`"
            } else {
                "read it with a query, a `changes` bolt, an alert, a view or a sink"
            };
            problem.help(format!("group `{name}` by a window, or {other}"));
            return None;
        }
        let reading = Reading::upserts(schema, &key);
        let columns = Reading::columns(reading.as_ref().ok(), &schema.columns);
        let reading = reading.map_err(|error| self.report(&it.entry.node, vec![error])).ok()?;
        Some((StreamSchema::new(columns), Some(reading)))
    }

    fn query(&mut self, it: &Declared<'_>) -> Option<Kind> {
        let node = &it.entry.node;
        let keys = self.reader.read::<SqlKeys>(node, &other_keys(&[schema_of::<CommonKeys>()]));
        let sql = node.get("sql").filter(|_| self.can_read_inputs(it))?;
        let parsed = it.query.as_ref()?;

        let follows_clock = self.follows_clock(it);
        self.catalog.env.follow_clock(follows_clock);
        self.catalog.env.accept_arrival_time(node.get("follow_clock").is_some());
        self.catalog.env.use_flink_time(keys.as_ref().is_some_and(|keys| keys.flink_time == Some(true)));
        let planned = parsed.plan(&self.catalog);
        self.catalog.env.use_flink_time(false);
        self.catalog.env.follow_clock(false);

        let planned = planned.map_err(|errors| {
            errors.iter().for_each(|error| report_sql(error, sql, self.text, &mut self.reader.problems));
        });
        let query = planned.ok()?;
        let mut output = query.output().clone();
        if let Some(event_time) = node.get("event_time") {
            output.event_time = Some(self.time_column(event_time.get("field")?, &output.columns)?);
        }
        self.catalog.streams.insert(it.id().to_owned(), output);
        if query.lowered().nodes.iter().any(PhysicalNode::drops_late_rows) {
            self.add_late_stream(it);
        } else if node.get("keep_closed").is_some() {
            let problem = self.reader.problems.at(&node.span_of(["keep_closed"]), "`keep_closed` has no effect here");
            problem.help("remove it; it applies to windows and joins of two streams");
        }
        let keys = keys?;
        let ttl = keys.ttl.map(|ttl| ttl.0);
        if ttl.is_some() && !query.lowered().can_expire() {
            let problem = self.reader.problems.at(&node.span_of(["ttl"]), "`ttl` has no effect on this query");
            problem.help(
                "remove it; it applies to GROUP BY, DISTINCT, joins and Top N without a window, over rows that append",
            );
        } else if ttl.is_some_and(|ttl| ttl.is_zero()) {
            self.reader.problems.at(&node.span_of(["ttl"]), "`ttl` must be greater than zero");
        }
        let tables = it.inputs().iter().map(|(name, _)| name).filter(|name| self.catalog.tables.contains_key(*name));
        Some(Kind::Query { query: Box::new(query), tables: tables.cloned().collect(), keys })
    }

    fn add_late_stream(&mut self, it: &Declared<'_>) {
        self.catalog.streams.insert(format!("{}.late", it.id()), StreamSchema::new(squall::rejected_columns()));
    }

    /// Reports the inputs that name the `late` stream of a valid bolt which has none.
    fn check_late_inputs(&mut self, it: &Declared<'_>) {
        for (name, span) in it.inputs().iter().filter(|(name, _)| !self.catalog.streams.contains_key(name)) {
            if name.strip_suffix(".late").is_some_and(|bolt| self.bolts.contains(bolt)) {
                self.reader.problems.at(span, format!("unknown input `{name}`")).help(LATE_HELP);
            }
        }
    }

    fn operator(&mut self, it: &Declared<'_>, operator: &OperatorType) -> Option<Kind> {
        let node = &it.entry.node;
        let input = self.reader.read_own::<InputKey>(node);
        let others = other_keys(&[schema_of::<CommonKeys>(), schema_of::<InputKey>()]);
        let plan = (operator.read)(&mut self.reader, node, &others);
        input.filter(|_| self.can_read_inputs(it))?;
        let (schema, reading) = self.operator_input(it, operator)?;
        let (plan, schema, env) = (plan?, &schema, &self.catalog.env);
        let planned = plan(&OperatorInput::live(schema, env))
            .and_then(|live| Ok(Operators { live, recorded: plan(&OperatorInput::recorded(schema, env))?, reading }));
        match planned {
            Ok(operators) => {
                self.catalog.streams.insert(it.id().to_owned(), operators.live.output().clone());
                if operators.live.drops_late_rows() {
                    self.add_late_stream(it);
                }
                Some(Kind::Operator(Box::new(operators)))
            }
            Err(error) => {
                let mut span = node.span_of(error.option.split('.'));
                if let Some(range) = error.range {
                    span = span_in_string(self.text, &span, &range);
                }
                self.reader.problems.at(&span, error.message);
                None
            }
        }
    }

    fn sink(&mut self, it: &Declared<'_>) -> Option<(&'static str, Kind)> {
        let node = &it.entry.node;
        let keys = self.reader.read_own::<SinkKeys>(node);
        let found = find_type(it, &self.registry.sinks, &mut self.reader.problems);
        let type_name = found.map(|found| found.name);
        let mut others = other_keys(&[schema_of::<CommonKeys>(), schema_of::<SinkKeys>()]);
        if let Some((key, feature)) = type_name.and_then(missing_sink_option)
            && let Some(option) = node.get(key)
        {
            self.reader
                .problems
                .at(&option.span, format!("this build lacks the option `{key}`"))
                .suggest_feature(feature);
            others.push(key.to_owned());
        }
        let connector = found.and_then(|found| (found.read)(&mut self.reader, node, &others));
        if let Some(input) = node.get("input").filter(|input| input.item == Item::Array(Vec::new())) {
            self.reader.problems.at(&input.span, "`input` must name at least one stream");
        }
        let (first, _) = it.inputs().first()?;
        let columns = self.catalog.streams.get(first)?.columns.clone();
        for (name, span) in it.inputs() {
            if self.catalog.streams.get(name).is_some_and(|stream| stream.columns != columns) {
                let problem = self.reader.problems.at(span, format!("`{name}` has other columns than `{first}`"));
                problem.help("give each stream its own sink, or combine them with UNION ALL");
            }
        }
        let (connector, emit) = (connector?, keys.as_ref().and_then(|keys| keys.emit));
        let inputs: Vec<_> = it.inputs().iter().filter_map(|(name, _)| self.catalog.streams.get(name)).collect();
        let reading = Reading::of_sink(connector.as_ref(), node, emit, &inputs);
        let reading = reading.map_err(|error| self.report(node, vec![error])).unwrap_or_default();
        self.report(node, connector.check(&Reading::columns(reading.as_ref(), &columns)));

        let keys = keys?;
        let backlog = keys.backlog.as_deref().map(squall_types::size::parse_with_unit).transpose();
        if backlog.is_err() {
            self.reader.problems.at(&node.span_of(["backlog"]), "expected a size with a unit, such as \"1GiB\"");
        }
        Some((type_name?, Kind::Sink { connector, shared: keys.shared, backlog: backlog.ok()?, reading }))
    }
}
