//! The `Nodes` gRPC service: admits machines with join tokens, and issues and revokes their certificates.

use std::sync::Arc;
use std::time::Duration;

use squall_control::registry::{Admission, Daemons, JoinToken, Node, RegistryCommand, RegistryRefusal};
use squall_control::{Refusal, SecretHash};
use squall_daemon::Sha256;
use squall_daemon::certs::{self, Authority, Identity, JoinSecret, NODE_VALIDITY};
use squall_proto::v1::{self, nodes_server::Nodes};
use squall_types::Code;
use squall_types::cluster::{Fingerprint, WorkerName};
use tonic::{Request, Response, Status};

use super::read;
use crate::api::convert;
use crate::api::fault::{Answer, Fault};
use crate::core::Core;
use crate::error::chain;
use crate::tokens::Caller;

const NO_AUTHORITY: Code = Code::new(6221);
const TOKEN_VALIDITY: Duration = Duration::from_secs(3_600);

/// The `Nodes` service.
#[derive(Clone)]
pub(crate) struct NodesService(pub Arc<Core>);

impl NodesService {
    /// Reads the CA file and the key of the nodes' authority.
    async fn authority_files(&self) -> Answer<certs::Issued> {
        let fault = |cause: String| {
            let next_step = "give every master `tls.authority_key`; with your own CA, use `squall certs issue` instead";
            Fault::new(tonic::Code::FailedPrecondition, NO_AUTHORITY, cause, next_step)
        };
        let files = self.0.authority.as_ref().ok_or_else(|| {
            fault(
                "the leader issues no certificates, because `squall init` or `squall join` did not set it up"
                    .to_owned(),
            )
        })?;

        let unreadable = |error| fault(format!("the leader cannot read the files of the nodes' authority: {error}"));
        let cert = tokio::fs::read_to_string(&files.certificate).await.map_err(unreadable)?;
        let key = tokio::fs::read_to_string(&files.key).await.map_err(unreadable)?;
        Ok(certs::Issued { cert, key })
    }

    fn certify(&self, authority: &certs::Issued, name: &WorkerName, node: &Node, key: &[u8]) -> Answer<String> {
        let request = certs::Request {
            identity: Identity::Worker(name.clone()),
            hosts: vec![node.host.to_string()],
            now: self.0.env.clock.now(),
            valid_for: NODE_VALIDITY,
        };

        let issued = Authority::from_pem(&authority.cert, &authority.key).and_then(|it| it.certify(&request, key));
        issued.map_err(|error| {
            Fault::new(tonic::Code::FailedPrecondition, error.code(), chain(&error), error.next_step())
        })
    }
}

fn fingerprint(public_key: &[u8]) -> Fingerprint {
    Fingerprint::from_bytes(Sha256::of(public_key))
}

/// Returns `true` if `host` is the host in `address`, and is not this machine's loopback.
fn is_remote_host_of(host: &str, address: &str) -> bool {
    let other = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    match host.parse::<std::net::IpAddr>() {
        Ok(ip) => !ip.is_loopback() && other.parse() == Ok(ip),
        Err(_) => host != "localhost" && host.trim_end_matches('.').eq_ignore_ascii_case(other.trim_end_matches('.')),
    }
}

fn refused(refusal: RegistryRefusal) -> Fault {
    Refusal::from(refusal).into()
}

#[tonic::async_trait]
impl Nodes for NodesService {
    async fn create_join_token(
        &self,
        request: Request<v1::CreateJoinTokenRequest>,
    ) -> Result<Response<v1::CreateJoinTokenResponse>, Status> {
        let secret = JoinSecret::new(&self.authority_files().await?.cert, self.0.env.random.bytes());
        let expires_at = self.0.wall_time().plus(TOKEN_VALIDITY);

        let token = JoinToken { admits_master: request.get_ref().master, expires_at, used_by: None };
        let command = RegistryCommand::CreateJoinToken(SecretHash::from_bytes(secret.hash()), token);
        self.0.decide(self.0.on_behalf_of(read::context(&request)?), command.into()).await?;

        let address = self.0.local.address.clone();
        Ok(Response::new(v1::CreateJoinTokenResponse {
            token: secret.reveal(),
            address,
            expires_at_ms: expires_at.get(),
        }))
    }

    async fn authority(&self, _: Request<v1::AuthorityRequest>) -> Result<Response<v1::AuthorityResponse>, Status> {
        Ok(Response::new(v1::AuthorityResponse { certificate: self.authority_files().await?.cert }))
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> Result<Response<v1::JoinResponse>, Status> {
        let context = read::context(&request)?;
        let request = request.into_inner();
        self.0.barrier().await?;

        let now = self.0.wall_time();
        let invalid = || refused(RegistryRefusal::InvalidJoinToken);
        let token = SecretHash::from_bytes(JoinSecret::parse(&request.token).ok_or_else(invalid)?.hash());
        let is_master = self.0.read().join_token(&token, now).ok_or_else(invalid)?.admits_master;

        // Browsers and stock gRPC clients check only a certificate's host, so they would take this worker for a master.
        if !is_master && self.0.master_addresses().iter().any(|address| is_remote_host_of(&request.host, address)) {
            return Err(Fault::field("host", "a master has that host; pass this machine's own as --host").into());
        }

        let node = Node {
            host: read::parsed("host", &request.host)?,
            worker_key: Some(fingerprint(&request.worker_key)),
            master_key: is_master.then(|| fingerprint(&request.master_key)),
        };
        // An admin's token stands in for the first node, whose daemons are running before it can join.
        let is_admin = matches!(context.caller, Caller::User { role: squall_types::cluster::Role::Admin, .. });
        let is_founder = is_admin && request.name == self.0.local.name.as_str();
        let admission = Admission { token, name: read::parsed("name", &request.name)?, node, is_founder };
        let is_new = self.0.read().may_admit(&admission, now).map_err(refused)?;

        // An invalid host or key must fail before the token is used up.
        let authority = self.authority_files().await?;
        let worker_certificate = self.certify(&authority, &admission.name, &admission.node, &request.worker_key)?;
        if is_new {
            self.0.decide(self.0.on_behalf_of(context), RegistryCommand::AdmitNode(admission).into()).await?;
        }

        Ok(Response::new(v1::JoinResponse {
            worker_certificate,
            authority_key: if is_master { authority.key } else { String::new() },
            masters: self.0.master_addresses(),
        }))
    }

    async fn renew(&self, request: Request<v1::RenewRequest>) -> Result<Response<v1::RenewResponse>, Status> {
        let v1::RenewRequest { name, worker_key } = request.into_inner();
        let name = read::parsed("name", &name)?;
        self.0.barrier().await?;

        let node = self.0.read().node(&name).filter(|it| it.worker_key == Some(fingerprint(&worker_key))).cloned();
        let node = node.ok_or_else(|| refused(RegistryRefusal::NodeKeyUnusable))?;

        let certificate = self.certify(&self.authority_files().await?, &name, &node, &worker_key)?;
        Ok(Response::new(v1::RenewResponse { certificate }))
    }

    async fn revoke(&self, request: Request<v1::RevokeNodeRequest>) -> Result<Response<v1::Applied>, Status> {
        let meta = read::meta(request.get_ref().mutation.clone(), read::context(&request)?)?;
        let command = RegistryCommand::RevokeNode(read::parsed("name", &request.get_ref().name)?, Daemons::Both);
        Ok(Response::new(convert::applied(&self.0.decide(meta, command.into()).await?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_masters_host_is_recognised_in_any_spelling() {
        assert!(is_remote_host_of("M1.example.org.", "m1.example.org:7400"));
        assert!(is_remote_host_of("2001:db8:0::1", "[2001:db8::1]:7400"));
        assert!(!is_remote_host_of("192.0.2.2", "192.0.2.1:7400"));
        assert!(!is_remote_host_of("127.0.0.1", "127.0.0.1:7400"));
    }
}
