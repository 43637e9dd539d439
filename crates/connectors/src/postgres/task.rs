//! Connects one task of the PostgreSQL sink, and runs its transactions.

use std::sync::Arc;

use squall::{BoltContext, Column, DataType, Logger, SinkError, StagedOutputs, Value};
use squall_component::sink::Coupling;
use squall_types::topology::Checked;

use super::commit::{Transaction, check_ownership, waits_for_other_task};
use super::destination::Destination;
use super::fence::Fence;
use super::group::OWN;
use super::session::Session;
use super::stale::Comparison;
use super::{encode, names};
use crate::database::commit::{Commit, Committed};
use crate::database::held::Stop;
use crate::database::output::Output;
use crate::database::stale::Reconcile;
use crate::database::task::Database;
use crate::lease::Lease;
use crate::outage::{Fault, SLOW};
use crate::ownership::Ownership;

/// The settings of one task.
pub(super) struct Postgres {
    own: Destination,
    /// The topology's other PostgreSQL sinks.
    others: Vec<Destination>,
    replace_nul: bool,
    logger: Option<Logger>,
    is_first_task: bool,
    outputs: Option<StagedOutputs>,
    /// `None` outside a cluster, or if the markers already exclude the task's other owners.
    ownership: Option<Arc<Ownership>>,
    /// Stands in for a fence that the server refuses. Ends only for a sink that has a key and no markers.
    lease: Lease,
}

impl Postgres {
    pub(super) fn new(own: Destination, others: Vec<Destination>, replace_nul: bool) -> Self {
        Self {
            own,
            others,
            replace_nul,
            logger: None,
            is_first_task: false,
            outputs: None,
            ownership: None,
            lease: Lease::default(),
        }
    }

    async fn connect(&self) -> Result<Session, Fault> {
        let mut session = Session::open(&self.own, &self.others).await?;
        if self.own.has_markers {
            session.create_markers().await?;
        }

        let Some(ownership) = &self.ownership else { return Ok(session) };
        session.fence = Fence::new(session.client(), ownership).await.map_err(|error| session.fault(&error))?;
        if let Some(logger) = &self.logger
            && session.fence.is_none()
            && self.own.key.is_empty()
        {
            logger.warn(
                "the sink cannot use pg_locks, advisory locks or pg_terminate_backend, so an isolated worker would \
                 keep appending beside its successor; grant the role access to them, or set `stop_when_isolated`",
            );
        }
        Ok(session)
    }

    /// Returns the reason why a row cannot be written, if that is known without the server.
    fn refusal(&self, row: &[Value]) -> Option<String> {
        let mut values = row.iter().zip(&self.own.input).filter(|_| !self.replace_nul);
        let (_, column) = values.find(|(value, _)| encode::has_nul(value))?;
        let kind = if column.data_type.base() == DataType::Json { "JSON" } else { "text" };
        Some(format!(
            "the column `{}` holds the character NUL, which PostgreSQL cannot store in {kind}; set \
             `replace_nul = true` to replace it",
            column.name
        ))
    }
}

impl Database for Postgres {
    type Session = Session;

    fn input(&self) -> &[Column] {
        &self.own.input
    }

    fn key(&self) -> &[String] {
        &self.own.key
    }

    fn fails(&self) -> bool {
        self.own.fails
    }

    fn has_markers(&self) -> bool {
        self.own.has_markers
    }

    fn prepare(&mut self, context: &mut BoltContext<'_>) {
        self.logger = Some(context.logger());
        self.is_first_task = context.task_index() == 0;

        for sink in self.others.iter_mut().chain([&mut self.own]) {
            sink.has_markers &= context.has_checkpoints();
            sink.has_several_tasks = context.tasks_of(&sink.id).len() > 1;

            let mut components = context.topology().into_iter().flat_map(Checked::components);
            if let Some(component) = components.find(|it| it.id.as_str() == sink.id) {
                component.stored_name().clone_into(&mut sink.stored_name);
            }
        }

        let ownership = Ownership::new(context.fencing(), context.stored_name(), context.task_index());
        self.ownership = ownership.filter(|_| !self.own.has_markers).map(Arc::new);
        if !self.own.has_markers && !self.own.key.is_empty() {
            self.lease = Lease::new(context);
        }
    }

    fn set_staged_outputs(&mut self, outputs: StagedOutputs) {
        self.outputs = Some(outputs);
    }

    fn coupling(&self, session: Option<&Session>) -> Coupling {
        match session {
            Some(session) => session.coupling(),
            None if self.others.is_empty() && !self.own.has_several_tasks => Coupling::Alone,
            None => Coupling::Joint,
        }
    }

    fn slow(&self) -> Fault {
        Fault::silent(format!(
            "PostgreSQL has not answered for {} s; check the server, and the locks on the table {}",
            SLOW.as_secs(),
            names::quote_table(&self.own.table)
        ))
    }

    fn waiting(&self, reason: &str) -> String {
        waits_for_other_task(reason)
    }

    fn add_row(&self, row: &[Value], rows: &mut Vec<Value>) -> Result<(), String> {
        match self.refusal(row) {
            Some(reason) => return Err(reason),
            None if self.replace_nul && row.iter().any(encode::has_nul) => {
                rows.extend(row.iter().map(encode::replace_nul));
            }
            None => rows.extend_from_slice(row),
        }
        Ok(())
    }

    async fn open(&self) -> Result<(Session, String), Fault> {
        let session = self.connect().await?;
        let row = session.client().query_typed_one("SELECT pg_catalog.current_database()::text", &[]).await;
        let database: String = row.and_then(|row| row.try_get(0)).map_err(|error| session.fault(&error))?;

        let table = session.catalog.oids[OWN];
        if let Some(logger) = &self.logger
            && self.is_first_task
        {
            for warning in session.catalog.group.warnings(&self.own, table) {
                logger.warn(&warning);
            }
        }

        // The name of the database and the OID of the table both survive a failover and `pg_upgrade`.
        Ok((session, format!("{database} {table}")))
    }

    /// Repeats the transaction until the tables stay the same.
    async fn transact(
        &self,
        session: Option<Session>,
        mut commit: Commit<'_>,
        output: &mut Output<'_>,
    ) -> Result<(Session, Committed), Stop> {
        check_ownership(self.ownership.as_deref())?;

        let mut session = session.filter(|session| !session.client().is_closed());
        loop {
            let session = match session.take() {
                Some(session) => session,
                None => self.connect().await.map_err(Fault::into_retry)?,
            };

            if session.fence.is_none() {
                self.lease.hold().await.map_err(Fault::into_retry)?;
            }

            let transaction = Transaction { session: &session, commit };
            let committed = match commit.id.zip(self.outputs.as_ref()) {
                Some((id, all)) => transaction.commit_checkpoint(id, output.reborrow(), all).await?,
                None => transaction.commit_batch(output.reborrow(), self.ownership.as_deref()).await?,
            };
            if let Some(committed) = committed {
                return Ok((session, committed));
            }
            commit.was_held = false;
        }
    }

    async fn reconcile(&self, session: Option<Session>, request: Reconcile<'_>) -> Result<(Session, u64), SinkError> {
        let session = match session {
            Some(session) => session,
            None => self.connect().await.map_err(Fault::into_retry)?,
        };

        let comparison = Comparison { session: &session, result: request.result, has_progress: request.has_progress };
        let stale = comparison.finish(request.may_wait && session.catalog.group.is_tied()).await?;
        Ok((session, stale))
    }
}
