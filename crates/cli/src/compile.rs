//! Compiles a pipeline for a master, which has started this process. See [`squall_master::compile`].

use std::io::{self, Write as _};
use std::path::Path;

use prost::Message as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use squall_master::compile::{Compiled, MEMORY_LIMIT, Problem, Request, Response, TIME_LIMIT};
use squall_pipeline::{Attachment, Deployment, InvalidFile, OtherResults, Submitted, Worker};
use squall_proto::v1;

/// Answers the request on stdin.
///
/// # Errors
/// Fails if the limits cannot be set, or the request is invalid.
pub fn run() -> io::Result<()> {
    // The limit on CPU time also ends this process if the master is killed. A core dump would hold secrets.
    for (resource, limit) in
        [(Resource::Data, MEMORY_LIMIT), (Resource::Cpu, TIME_LIMIT.as_secs()), (Resource::Core, 0)]
    {
        // Only Linux enforces a limit on data.
        if resource != Resource::Data || cfg!(target_os = "linux") {
            let limit = Some(getrlimit(resource).maximum.map_or(limit, |maximum| maximum.min(limit)));
            setrlimit(resource, Rlimit { current: limit, maximum: limit })?;
        }
    }
    std::fs::write(squall_formats::IMPORT_ROOT, "")?;

    let request: Request = serde_json::from_str(&io::read_to_string(io::stdin())?)?;
    let compiled = match &request.description {
        Some(old) => squall_pipeline::recompile(&serde_json::from_str(old)?, &request.files)
            .map(|description| Compiled { description, ..Compiled::default() }),
        None => compile(&request),
    };

    let response: Response = compiled.map_err(|invalid| problems(&invalid));
    io::stdout().write_all(&serde_json::to_vec(&response)?)?;
    io::stdout().flush()
}

fn compile(request: &Request) -> Result<Compiled, InvalidFile> {
    let params = Vec::from_iter(request.params.clone());
    let base_folder = (!request.base_folder.is_empty()).then(|| Path::new(&request.base_folder));
    let submitted = Submitted {
        text: &request.text,
        params: &params,
        files: &request.files,
        base_folder,
        sql_revision: request.sql_revision,
        omits_results: request.omits_results,
        keeps_arrival_filters: request.keeps_arrival_filters,
        keeps_at_least_once: request.keeps_at_least_once,
        own_keys: &request.own_keys,
        reset: &request.reset,
        results: &OtherResults { catalog: request.results.clone(), is_of_cluster: true },
    };
    let workers: Vec<_> = request.workers.iter().map(|it| worker(&it.address, it.cpu_percent, &it.tags)).collect();
    let output = if request.predates_default {
        submitted.compile_with_old_default(&workers, request.may_compact, request.salt)?
    } else {
        submitted.compile(&workers, request.may_compact, request.salt)?
    };

    let mut compiled = Compiled {
        header: header(&output.deployment).encode_to_vec(),
        description: output.deployment.description,
        secrets: output.deployment.secrets,
        is_compact: output.is_compact,
        uses_base_folder: output.uses_base_folder,
        hidden_ranges: output.literals.ranges,
        hidden_params: output.literals.params,
        targets: output.targets,
        logic: output.logic,
        ..Compiled::default()
    };
    for (name, attachment) in output.deployment.attachments {
        match attachment {
            Attachment::File(path) => _ = compiled.attached.insert(name, path.to_string_lossy().into_owned()),
            Attachment::Secret(bytes) | Attachment::Generated(bytes) => _ = compiled.generated.insert(name, bytes),
        }
    }
    Ok(compiled)
}

/// Describes a worker for the compiler.
pub fn worker(address: &str, cpu_percent: u32, tags: &[String]) -> Worker {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    Worker { host: host.to_owned(), cores: cpu_percent.div_ceil(100), tags: tags.to_vec() }
}

/// Returns the options and settings that a pipeline file gives for its submission.
pub fn header(deployment: &Deployment) -> v1::SubmitHeader {
    let keys = &deployment.options;
    let options = v1::SubmitOptions {
        inactive: keys.inactive,
        max_slots: deployment.slots.unwrap_or(0),
        anti_affinity: keys.anti_affinity.clone(),
        hard_memory: keys.hard_memory,
        hard_cpu: keys.hard_cpu,
        in_place: keys.in_place,
        keep_old_ms: keys.keep_old().map(|period| u64::try_from(period.as_millis()).unwrap_or(u64::MAX)),
        ..v1::SubmitOptions::default()
    };
    v1::SubmitHeader { options: Some(options), config: keys.set.clone().into_iter().collect(), ..Default::default() }
}

fn problems(invalid: &InvalidFile) -> Vec<Problem> {
    let problem = |it: &squall_pipeline::Problem| {
        let (line, column) = invalid.position(it).unwrap_or_default();
        Problem {
            code: it.code.to_string(),
            cause: it.message.clone(),
            next_step: it.help.clone().unwrap_or_default(),
            line: u32::try_from(line).unwrap_or(0),
            column: u32::try_from(column).unwrap_or(0),
        }
    };
    invalid.problems().iter().map(problem).collect()
}
