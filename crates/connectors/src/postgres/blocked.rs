//! Writes the rows that a constraint refuses until other rows of the same transaction are written.
//!
//! A chain of such rows can be written one at a time. A cycle, such as two rows that refer to each other, needs one
//! statement. If that statement fails, the bad row is the one that fails with the same error on its own.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use squall::Value;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Oid;
use tokio_postgres::{Client, Error};

use super::connection::describe;
use super::group::{Group, Tie};
use super::write::{Request, Writer, end_attempt, execute, row_bytes};
use crate::database::held::Cause;

/// A search for the bad rows among the blocked ones ends after it has sent this many rows.
const SEARCH_ROWS: usize = 2_000_000;

/// Identifies a row of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub output: usize,
    /// The row's index, across the output's parts.
    pub row: usize,
}

/// A row that has not been written yet.
pub(super) struct BlockedRow<'a> {
    pub table: Oid,
    pub writer: Arc<Writer>,
    pub values: Vec<Value>,
    /// The server's last message for this row alone. `None` if it has not been sent alone.
    pub reason: Option<String>,
    /// The constraint in that message.
    pub tie: Option<&'a Tie>,
}

/// The result of a search for rows that the server accepts together.
enum Search {
    Found(Vec<Place>),
    Nothing,
    /// The search reached its limit. This is one of the remaining rows.
    TooLong(Place),
}

/// The statement that a search sends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trial {
    Write,
    /// Deletes the rows before it writes them, and is always undone. It shows whether their final values are unique.
    Replace,
}

/// A row that may be valid but cannot be written, and the cause with the next step.
pub(super) type Obstacle = (Place, String);

/// The blocked rows of a transaction, which must be at the savepoint `part`.
pub(super) struct Blocked<'a> {
    client: &'a Client,
    group: &'a Group,
    pub rows: BTreeMap<Place, BlockedRow<'a>>,
    /// The places of the rows, by output and key.
    keys: HashMap<(usize, Vec<Value>), Vec<Place>>,
    /// The size of all rows that were added.
    pub bytes: usize,
    /// A row that a constraint delayed until after the cascades. They may have deleted its old version and its children.
    overtaken: Option<(Place, &'a Tie)>,
}

fn key_of(place: Place, writer: &Writer, row: &[Value]) -> (usize, Vec<Value>) {
    (place.output, writer.key.iter().map(|column| row[*column].clone()).collect())
}

impl<'a> Blocked<'a> {
    pub(super) fn new(client: &'a Client, group: &'a Group) -> Self {
        Self { client, group, rows: BTreeMap::new(), keys: HashMap::new(), bytes: 0, overtaken: None }
    }

    pub(super) fn add(&mut self, place: Place, row: BlockedRow<'a>) {
        if !row.writer.key.is_empty() {
            self.keys.entry(key_of(place, &row.writer, &row.values)).or_default().push(place);
        }
        self.bytes += row_bytes(&row.values);
        self.rows.insert(place, row);
    }

    /// Drops the earlier rows with the key of a written row, because they would overwrite it.
    pub(super) fn supersede(&mut self, place: Place, writer: &Writer, row: &[Value]) {
        if !self.rows.is_empty()
            && let Some(places) = self.keys.get_mut(&key_of(place, writer, row))
        {
            for earlier in places.extract_if(.., |earlier| *earlier < place) {
                self.rows.remove(&earlier);
            }
        }
    }

    fn remove_written(&mut self, place: Place) {
        if let Some(row) = self.rows.remove(&place) {
            self.supersede(place, &row.writer, &row.values);
        }
    }

    /// Writes all rows in one statement. Returns `false` if the server refuses it.
    pub(super) async fn write_all(&mut self) -> Result<bool, Error> {
        let places = self.places(|_, _| true);
        if !places.is_empty() && self.send(&places, Trial::Write).await?.is_some() {
            return Ok(false);
        }

        self.rows.clear();
        Ok(true)
    }

    /// Writes as many rows as possible. Those that remain are bad, unless an obstacle is returned.
    ///
    /// A row that `can_hold` excludes is an obstacle only if writing it could lose other rows.
    pub(super) async fn settle(&mut self, can_hold: impl Fn(Place) -> bool) -> Result<Option<Obstacle>, Error> {
        // Unsent rows are deletions that cascade. They come last, so that they reach no row that is about to move away.
        for with_unsent in [false, true] {
            if with_unsent && self.rows.values().all(|row| row.reason.is_some()) {
                break;
            }

            let undecided = self.write_until_stuck(with_unsent).await?.filter(|place| can_hold(*place));
            if let Some((place, Tie { constraint, .. })) = self.overtaken {
                let cause = format!(
                    "{} delays a row until a cascade could reach it; the rows are held until you run: {}",
                    constraint.title(),
                    constraint.sql_to_defer()
                );
                return Ok(Some((place, cause)));
            }

            let may_swap = self.places(|place, row| {
                can_hold(place)
                    && row.writer.deletion.is_some()
                    && row.tie.is_some_and(|it| it.constraint.prevents_swaps())
            });

            match (self.search(may_swap, Trial::Replace).await?, undecided) {
                (Search::Found(places), _) => {
                    let sql = self.rows[&places[0]].tie.map_or_default(|it| it.constraint.sql_to_defer());
                    let help = format!("rows exchange their values, and are held until you run: {sql}");
                    return Ok(Some(self.obstacle(places[0], &help)));
                }
                (Search::TooLong(place), _) | (_, Some(place)) => {
                    let help = "too many rows conflict to find the bad ones; they are held until you drop the \
                                constraint, or set `on_error`";
                    return Ok(Some(self.obstacle(place, help)));
                }
                (Search::Nothing, None) => {}
            }
        }
        Ok(None)
    }

    fn obstacle(&self, place: Place, help: &str) -> Obstacle {
        (place, format!("{}; {help}", self.rows[&place].reason.as_deref().unwrap_or_default()))
    }

    fn places(&self, filter: impl Fn(Place, &BlockedRow<'_>) -> bool) -> Vec<Place> {
        self.rows.iter().filter(|(place, row)| filter(**place, row)).map(|(place, _)| *place).collect()
    }

    /// Writes rows together and alone until no more are accepted. Returns a row if the last search reached its limit.
    async fn write_until_stuck(&mut self, with_unsent: bool) -> Result<Option<Place>, Error> {
        let mut is_reversed = true;
        loop {
            let before = self.rows.len();
            let mut places = self.places(|_, row| with_unsent || row.reason.is_some());

            let mut undecided = None;
            match self.search(places.clone(), Trial::Write).await? {
                Search::Found(written) => written.into_iter().for_each(|place| self.remove_written(place)),
                Search::TooLong(place) => undecided = Some(place),
                Search::Nothing => {}
            }

            // A sorted chain needs only one pass in the right direction.
            if is_reversed {
                places.reverse();
            }
            is_reversed = !is_reversed;

            let mut has_new_reason = false;
            for place in places {
                has_new_reason |= self.write_alone(place, with_unsent).await?;
            }
            if self.rows.len() == before && !has_new_reason {
                return Ok(undecided);
            }
        }
    }

    /// Sends one row, unless it has been written. Returns `true` if another constraint than before refuses it.
    async fn write_alone(&mut self, place: Place, follows_cascades: bool) -> Result<bool, Error> {
        let Some(row) = self.rows.get_mut(&place) else { return Ok(false) };

        let result = row.writer.send(self.client, &[&row.values]).await;
        let Some(error) = end_attempt(self.client, result).await? else {
            if follows_cascades
                && self.group.cascades_through(row.table)
                && let Some(tie) = row.tie.filter(|tie| tie.constraint.prevents_swaps())
            {
                self.overtaken = Some((place, tie));
            }
            self.remove_written(place);
            return Ok(false);
        };
        if !matches!(row.writer.cause(&error), Cause::Row | Cause::Narrow) {
            return Err(error);
        }

        let tie = error.as_db_error().and_then(|details| self.group.tie_of(details));
        row.reason = Some(describe(&error));
        Ok(std::mem::replace(&mut row.tie, tie) != tie)
    }

    /// Sends rows in one statement, and leaves out the row behind each error until the server accepts the rest.
    async fn search(&self, mut places: Vec<Place>, trial: Trial) -> Result<Search, Error> {
        let mut sent = 0;
        loop {
            if trial == Trial::Write {
                self.keep_dependent(&mut places);
            }
            if places.len() < 2 {
                return Ok(Search::Nothing);
            }
            if sent > SEARCH_ROWS {
                return Ok(Search::TooLong(places[0]));
            }

            sent += places.len();
            let Some(error) = self.send(&places, trial).await? else { return Ok(Search::Found(places)) };
            let is_foreign =
                matches!(error.code(), Some(&SqlState::FOREIGN_KEY_VIOLATION | &SqlState::RESTRICT_VIOLATION));
            if is_foreign && trial == Trial::Replace {
                // Foreign keys are checked last, so the values were unique.
                return Ok(Search::Found(places));
            }

            let message = describe(&error);
            let reason = |place: &Place| self.rows[place].reason.as_deref().unwrap_or_default();
            // The end of a message can name the other row of a conflict, which may differ here.
            let likeness =
                |place: &Place| reason(place).bytes().zip(message.bytes()).take_while(|(a, b)| a == b).count();
            let bad = places.iter().copied().max_by_key(likeness);
            places.retain(|place| Some(*place) != bad && !(is_foreign && reason(place) == message));
        }
    }

    /// Leaves out the rows that gain nothing from sharing a statement with the others.
    fn keep_dependent(&self, places: &mut Vec<Place>) {
        let is_duplicate = |row: &&BlockedRow<'_>| row.tie.is_some_and(|tie| tie.constraint.prevents_swaps());
        let rows = || places.iter().map(|place| &self.rows[place]);
        let tables: BTreeSet<_> = rows().map(|row| row.table).collect();
        let may_free_values: BTreeSet<_> = rows().filter(|row| !is_duplicate(row)).map(|row| row.table).collect();

        places.retain(|place| match self.rows[place].tie.map(|tie| &tie.constraint) {
            Some(index) if index.prevents_swaps() => may_free_values.contains(&index.table),
            Some(key) if key.is_foreign() => tables.contains(&key.table) && tables.contains(&key.parent),
            Some(_) => true,
            None => self.rows[place].reason.is_none(),
        });
    }

    /// Sends rows in one statement, deletions first. Returns the error if the server refuses them.
    async fn send(&self, places: &[Place], trial: Trial) -> Result<Option<Error>, Error> {
        let mut requests = Vec::new();
        let mut insertions = Vec::new();
        let has_same_statements =
            |a: &Place, b: &Place| a.output == b.output && self.rows[a].writer.input == self.rows[b].writer.input;

        for run in places.chunk_by(has_same_statements) {
            let rows: Vec<_> = run.iter().map(|place| self.rows[place].values.as_slice()).collect();
            let (deletion, insertion) = self.rows[&run[0]].writer.requests(&rows);
            requests.extend(deletion.map(|it| if trial == Trial::Replace { Request { rows, ..it } } else { it }));
            insertions.push(insertion);
        }
        requests.append(&mut insertions);
        requests.retain(|request| !request.rows.is_empty());

        match execute(self.client, &requests).await {
            Ok(_) if trial == Trial::Replace => self.client.batch_execute("ROLLBACK TO part").await.map(|()| None),
            result => end_attempt(self.client, result.map(drop)).await,
        }
    }
}
