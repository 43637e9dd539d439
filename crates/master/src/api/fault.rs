//! The error type of gRPC handlers, and its conversion to a status.

use squall_control::leader::planning::PlanError;
use squall_control::registry::RegistryRefusal;
use squall_control::{Compacted, Refusal};
use squall_proto::Failure;
use squall_types::{Code, Retry, codes};
use tonic::Status;

/// The error of a failed call. It is boxed, because it is rare and large.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault(Box<Failure>);

/// The result of a call.
pub(crate) type Answer<T> = Result<T, Fault>;

impl Fault {
    pub(crate) fn new(grpc: tonic::Code, code: Code, cause: impl ToString, next_step: impl ToString) -> Self {
        let retry = match grpc {
            tonic::Code::Unavailable | tonic::Code::ResourceExhausted | tonic::Code::DeadlineExceeded => Retry::Later,
            _ => Retry::No,
        };
        let (cause, next_step) = (truncate(cause.to_string()), truncate(next_step.to_string()));
        Self(Box::new(Failure { grpc, code, cause, next_step, retry, leader: None }))
    }

    /// Returns the error for an invalid request field.
    pub(crate) fn field(field: &str, why: impl ToString) -> Self {
        let cause = format!("{field}: {}", why.to_string());
        Self::new(
            tonic::Code::InvalidArgument,
            codes::BAD_REQUEST,
            cause,
            "fix the request; the proto files document each field",
        )
    }

    pub(crate) fn with_retry(mut self, retry: Retry) -> Self {
        self.0.retry = retry;
        self
    }

    pub(crate) fn with_leader(mut self, leader: Option<String>) -> Self {
        self.0.leader = leader;
        self
    }

    pub(crate) fn code(&self) -> Code {
        self.0.code
    }

    pub(crate) fn failure(&self) -> &Failure {
        &self.0
    }
}

/// Truncates text to fit into response headers and onto a screen. It may quote a caller's input of any length.
fn truncate(mut text: String) -> String {
    const LONGEST: usize = 1_500;
    if text.len() > LONGEST {
        text.truncate(text.floor_char_boundary(LONGEST));
        text.push('…');
    }
    text
}

impl From<Fault> for Status {
    fn from(fault: Fault) -> Self {
        (*fault.0).into()
    }
}

impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Self {
        let mut fault = Self::new(grpc_code(&refusal), refusal.code(), &refusal, refusal.next_step());
        fault.0.retry = refusal.retry();
        fault
    }
}

impl From<PlanError> for Fault {
    fn from(error: PlanError) -> Self {
        let code = codes::PLAN_BREAKS_RULES;
        match error {
            PlanError::Refused(refusal) => refusal.into(),
            PlanError::Violation(_) => Self::new(
                tonic::Code::Internal,
                code,
                error,
                "report this bug with a backup: squall masters backup FILE",
            ),
            PlanError::NoCapacityYet => {
                Self::new(tonic::Code::FailedPrecondition, code, error, "try again later").with_retry(Retry::Later)
            }
        }
    }
}

impl From<Compacted> for Fault {
    fn from(compacted: Compacted) -> Self {
        Self::new(tonic::Code::OutOfRange, compacted.code(), compacted, compacted.next_step())
    }
}

fn grpc_code(refusal: &Refusal) -> tonic::Code {
    match refusal {
        Refusal::UnknownTopology { .. }
        | Refusal::UnknownWorker { .. }
        | Refusal::UnknownVersion { .. }
        | Refusal::UnknownMaster(_)
        | Refusal::Registry(RegistryRefusal::UnknownSecret(_) | RegistryRefusal::UnknownNode(_))
        | Refusal::UnknownToken(_) => tonic::Code::NotFound,
        Refusal::NameTaken(_) | Refusal::TokenTaken(_) => tonic::Code::AlreadyExists,
        Refusal::UnknownComponent { .. }
        | Refusal::Unreadable { .. }
        | Refusal::Invalid { .. }
        | Refusal::InvalidAttachments(_)
        | Refusal::RequestFromTheFuture { .. } => tonic::Code::InvalidArgument,
        Refusal::Registry(RegistryRefusal::InvalidJoinToken) => tonic::Code::Unauthenticated,
        Refusal::NotAssigned { .. } => tonic::Code::PermissionDenied,
        Refusal::LimitExceeded { .. } => tonic::Code::ResourceExhausted,
        Refusal::StaleAssignment { .. } | Refusal::ClusterChanged { .. } | Refusal::NotNewer { .. } => {
            tonic::Code::Aborted
        }
        Refusal::RequestTooOld { .. }
        | Refusal::RevisionMismatch { .. }
        | Refusal::CellChanged(_)
        | Refusal::NotAllowedInPhase { .. }
        | Refusal::Moving { .. }
        | Refusal::Upgrading { .. }
        | Refusal::NoRoomForStandby { .. }
        | Refusal::StateUnreadable { .. }
        | Refusal::LayoutUnreadable { .. }
        | Refusal::TableUnreadable { .. }
        | Refusal::KeyingChanged { .. }
        | Refusal::WaitNotOver { .. }
        | Refusal::KeyGroupsChanged { .. }
        | Refusal::UnknownBlob(_)
        | Refusal::BlobInUse { .. }
        | Refusal::Misfit { .. }
        | Refusal::StaleWorker { .. }
        | Refusal::WorkerInUse { .. }
        | Refusal::Registry(_)
        | Refusal::Level { .. }
        | Refusal::NeedsHigherLevel { .. } => tonic::Code::FailedPrecondition,
    }
}
