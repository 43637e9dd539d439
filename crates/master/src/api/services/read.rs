//! Validates request fields and converts them to domain types.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use squall_control::{Options, Rebalance, Submit};
use squall_proto::v1;
use squall_types::ComponentId;
use squall_types::cluster::{Attachments, BlobId, Revision, Role, TopologyName, TopologyVersion};
use squall_types::codes;
use squall_types::topology::{Checked, Topology};

use crate::api::fault::{Answer, Fault};
use crate::api::request_context::RequestContext;
use crate::core::ProposalMeta;

/// The most entries of a map or a list in a request.
const MAX_ENTRIES: usize = 10_000;

/// Returns the context that the middleware attached to a request.
pub(crate) fn context<T>(request: &tonic::Request<T>) -> Answer<RequestContext> {
    request
        .extensions()
        .get::<RequestContext>()
        .cloned()
        .ok_or_else(|| Fault::field("call", "the request bypassed authentication"))
}

/// Parses a text field.
pub(crate) fn parsed<T: FromStr<Err: Display>>(field: &str, text: &str) -> Answer<T> {
    text.parse().map_err(|error| Fault::field(field, error))
}

/// Reads a call's optional metadata. Without a request id, the call uses the one that a master generated.
pub(crate) fn meta(mutation: Option<v1::Mutation>, context: RequestContext) -> Answer<ProposalMeta> {
    let mutation = mutation.unwrap_or_default();
    let generated = context.request.filter(|_| mutation.request_id.is_empty());
    let request = generated.map_or_else(|| parsed("mutation.request_id", &mutation.request_id), Ok)?;
    Ok(ProposalMeta {
        request,
        at: None,
        expected: mutation.expected_revision.map(Revision::new),
        actor: context.actor,
        origin: Some(context.origin),
    })
}

/// Checks that a map or a list is within [`MAX_ENTRIES`].
pub(super) fn few(field: &str, count: usize) -> Answer<()> {
    if count <= MAX_ENTRIES {
        Ok(())
    } else {
        Err(Fault::field(field, format!("{count} entries exceed the limit of {MAX_ENTRIES}")))
    }
}

/// Returns a submission and the size of its package.
pub(crate) fn submit(header: v1::SubmitHeader) -> Answer<(Submit, u64)> {
    few("config", header.config.len())?;
    let v1::SubmitHeader { description, package, package_size, config, options, .. } = header;
    let options = options.unwrap_or_default();
    few("options.anti_affinity", options.anti_affinity.len())?;
    let topology = topology(&description)?;
    Attachments::of(&description).map_err(|error| Fault::field("description", error))?;
    let package = if package.is_empty() { None } else { Some(parsed::<BlobId>("package", &package)?) };
    let submit = Submit {
        name: parsed("description.name", &topology.name)?,
        description: description.into(),
        package,
        config: config.into_iter().collect(),
        inactive: options.inactive,
        update: options.update,
        options: placement(options)?,
    };
    Ok((submit, package_size))
}

pub(crate) fn topology(description: &str) -> Answer<Topology> {
    let topology: Topology = serde_json::from_str(description).map_err(|error| {
        let cause = format!("invalid topology description at line {}, column {}", error.line(), error.column());
        let next_step = "submit the output of running the topology's program with --describe";
        Fault::new(tonic::Code::InvalidArgument, codes::UNREADABLE_TOPOLOGY, cause, next_step)
    })?;
    // The state machine also validates the topology, but reports only one problem. This check reports them all.
    checked(topology.clone())?;
    Ok(topology)
}

/// Validates a topology, and reports all its problems.
pub(crate) fn checked(topology: Topology) -> Answer<Checked> {
    topology.validate().map_err(|invalid| {
        let next_step = "fix the topology; `squall explain` describes each error code";
        Fault::new(tonic::Code::InvalidArgument, codes::INVALID_TOPOLOGY, &invalid, next_step)
    })
}

fn placement(options: v1::SubmitOptions) -> Answer<Options> {
    let names = options.anti_affinity.iter().map(|name| parsed("options.anti_affinity", name));
    Ok(Options {
        max_slots: Some(options.max_slots).filter(|slots| *slots > 0),
        anti_affinity: names.collect::<Answer<BTreeSet<TopologyName>>>()?,
        hard_memory: options.hard_memory,
        hard_cpu: options.hard_cpu,
    })
}

/// Returns the topology to roll back and the target version. `None` means the previous version.
pub(crate) fn earlier(request: &v1::RollbackRequest) -> Answer<(TopologyName, Option<TopologyVersion>)> {
    let version = Some(request.version).filter(|version| *version > 0).map(TopologyVersion::new);
    Ok((parsed("name", &request.name)?, version))
}

pub(crate) fn rebalance(request: v1::RebalanceRequest) -> Answer<Rebalance> {
    few("parallelism", request.parallelism.len())?;
    let component = |(id, executors): (String, u32)| -> Answer<(ComponentId, u32)> {
        // Component names follow the same rules as topology names.
        TopologyName::new(&id)
            .map_err(|_| Fault::field("parallelism", format!("{id:?} is not a valid component id")))?;
        Ok((ComponentId::from(id.as_str()), executors))
    };
    Ok(Rebalance {
        name: parsed("name", &request.name)?,
        parallelism: request.parallelism.into_iter().map(component).collect::<Answer<BTreeMap<_, _>>>()?,
        max_slots: request.max_slots,
        evenly: request.evenly,
    })
}

/// Reads the time that a kill waits before it stops the topology.
pub(crate) fn wait(millis: Option<u64>) -> Option<Duration> {
    millis.map(Duration::from_millis)
}

pub(crate) fn role(role: v1::TokenRole) -> Answer<Role> {
    match role {
        v1::TokenRole::Read => Ok(Role::Read),
        v1::TokenRole::Operate => Ok(Role::Operate),
        v1::TokenRole::Admin => Ok(Role::Admin),
        v1::TokenRole::Unspecified => Err(Fault::field("role", "expected read, operate or admin")),
    }
}
