//! Tests of authentication and authorisation.

use std::collections::BTreeMap;

use squall_control::{Command, Envelope, NewToken, Seed, State, TokenId};
use squall_types::cluster::{ClusterId, FeatureLevel, RequestId, Role, UnixMillis, UserName};

use super::{AccessRequest, Principal, Security, admit};
use crate::api::fault::Answer;
use crate::api::middleware::table::{CALLS, Call, call};
use crate::certs::{Identity, NotAnIdentity};
use crate::tokens::{Caller, Denied, Secret};

const NOW: UnixMillis = UnixMillis::new(1_000);
const STRICT: Security = Security { tls: true, tokens: true };
const OPEN: Security = Security { tls: false, tokens: false };

const SECRET_VALUES: &str = "/squall.internal.v1.SecretDelivery/Values";

/// Returns all methods but those for a node that has no valid certificate yet.
fn protected() -> impl Iterator<Item = &'static Call> {
    const FOR_NODES: [&str; 3] = ["/squall.v1.Nodes/Authority", "/squall.v1.Nodes/Join", "/squall.v1.Nodes/Renew"];
    CALLS.iter().filter(|call| !FOR_NODES.contains(&call.path))
}

fn secret(role: Role) -> Secret {
    Secret::new([role as u8; 32])
}

/// Returns a cluster with one token of each role.
fn state() -> State {
    let cluster = ClusterId::new(1).unwrap();
    let mut state = State::new(Seed { cluster, at: NOW, level: FeatureLevel::new(1), members: BTreeMap::new() });
    for role in Role::ALL {
        let token = NewToken {
            id: TokenId::new(role as u64),
            user: role.as_str().parse().unwrap(),
            role,
            hash: secret(role).hash(),
            expires_at: Some(UnixMillis::new(2_000)),
        };
        let request = RequestId::new(NOW, role as u128);
        let command = Command::CreateToken(token);
        let envelope = Envelope { request, at: NOW, actor: None, origin: None, expected: None, command };
        assert!(state.apply(state.revision().next(), &envelope).reply.is_ok());
    }
    state
}

fn ask(path: &str, authorization: Option<&str>, identity: Option<&Identity>, security: Security) -> Answer<Principal> {
    let call = call(path).unwrap();
    let identity = Ok(identity.cloned());
    let access_request = AccessRequest {
        call,
        authorization,
        identity: &identity,
        on_behalf_of: Some("ann"),
        of_worker: None,
        is_other_user: false,
        security,
    };
    admit(&access_request, Some(&state()), NOW).map_err(|rejection| rejection.denied.into())
}

fn bearer(role: Role) -> String {
    format!("Bearer {}", secret(role).reveal())
}

fn refused(answer: Answer<Principal>) -> String {
    answer.unwrap_err().code().to_string()
}

const STATUS: &str = "/squall.v1.Cluster/Status";
const KILL: &str = "/squall.v1.Topologies/Kill";
const BACKUP: &str = "/squall.v1.Cluster/Backup";
const LINK: &str = "/squall.v1.WorkerLink/Link";
const PACKAGE: &str = "/squall.v1.Blobs/Get";
const STORE: &str = "/squall.internal.v1.Store/Access";
const STORE_FILE: &str = "/squall.internal.v1.Store/AccessFile";
const BEGIN_UPLOAD: &str = "/squall.internal.v1.Store/BeginUpload";
const END_UPLOAD: &str = "/squall.internal.v1.Store/EndUpload";
const SEED: &str = "/squall.internal.v1.Formation/Seed";
const RAFT: &str = "/squall.internal.v1.Raft/Messages";

#[test]
fn each_role_has_exactly_the_permissions_in_the_table() {
    for (role, allowed) in
        [(Role::Read, &[STATUS][..]), (Role::Operate, &[STATUS, KILL]), (Role::Admin, &[STATUS, KILL, BACKUP])]
    {
        for path in [STATUS, KILL, BACKUP] {
            let answer = ask(path, Some(&bearer(role)), None, STRICT);
            if allowed.contains(&path) {
                assert_eq!(answer.unwrap().actor, Some(UserName::new(role.as_str()).unwrap()));
            } else {
                assert_eq!(refused(answer), "SQ6203", "{role} {path}");
            }
        }
    }
}

#[test]
fn without_a_valid_token_only_health_reflection_and_joining_are_served() {
    for Call { path, .. } in protected() {
        assert_eq!(refused(ask(path, None, None, STRICT)), "SQ6201", "{path}");
        assert_eq!(refused(ask(path, Some("Bearer nonsense"), None, STRICT)), "SQ6202", "{path}");
    }
    assert!(ask("/grpc.health.v1.Health/Check", None, None, STRICT).is_ok());
}

#[test]
fn an_expired_token_is_rejected() {
    let call = call(STATUS).unwrap();
    let authorization = bearer(Role::Admin);
    let access_request = AccessRequest {
        call,
        authorization: Some(&authorization),
        identity: &Ok(None),
        on_behalf_of: None,
        of_worker: None,
        is_other_user: false,
        security: STRICT,
    };
    let late = admit(&access_request, Some(&state()), UnixMillis::new(2_000)).unwrap_err();
    assert_eq!((late.denied, late.actor), (Denied::Unknown, None));
    let early = admit(&access_request, None, NOW).unwrap_err();
    assert_eq!(early.denied, Denied::Unknown, "there are no tokens before there is a cluster");
}

#[test]
fn daemon_methods_require_a_certificate_of_that_kind_of_daemon() {
    let master = Identity::Master("m0".parse().unwrap());
    let worker = Identity::Worker("w0".parse().unwrap());
    let admin = Identity::User { name: "ann".parse().unwrap(), role: Role::Admin };
    for path in [SEED, RAFT] {
        assert!(ask(path, None, Some(&master), STRICT).is_ok());
        assert_eq!(refused(ask(path, None, Some(&worker), STRICT)), "SQ6203");
        assert_eq!(refused(ask(path, None, Some(&admin), STRICT)), "SQ6203");
        assert_eq!(refused(ask(path, Some(&bearer(Role::Admin)), None, STRICT)), "SQ6203");
    }
    assert!(ask(LINK, None, Some(&worker), STRICT).is_ok());
    assert!(ask(LINK, None, Some(&master), STRICT).is_ok(), "masters carry workers' streams");
    assert_eq!(refused(ask(LINK, None, Some(&admin), STRICT)), "SQ6203");
    assert!(ask(PACKAGE, None, Some(&worker), STRICT).is_ok(), "which one, the service asks");

    let for_workers = [SECRET_VALUES, LINK, PACKAGE, STORE, STORE_FILE, BEGIN_UPLOAD, END_UPLOAD];
    for call in protected().filter(|call| !for_workers.contains(&call.path)) {
        assert_eq!(refused(ask(call.path, None, Some(&worker), STRICT)), "SQ6203", "{}", call.path);
    }
}

#[test]
fn a_workers_certificate_identifies_it_through_any_master() {
    let of = |path: &str, identity: Identity| {
        let (call, identity) = (call(path).unwrap(), Ok(Some(identity)));
        let access_request = AccessRequest {
            call,
            authorization: None,
            identity: &identity,
            on_behalf_of: None,
            of_worker: Some("w7"),
            is_other_user: false,
            security: STRICT,
        };
        admit(&access_request, Some(&state()), NOW).unwrap().caller
    };
    let master = || Identity::Master("m0".parse().unwrap());
    assert_eq!(of(LINK, master()), Caller::Worker("w7".parse().unwrap()));
    assert_eq!(of(KILL, master()), Caller::Master("m0".parse().unwrap()));
    let worker = Identity::Worker("w0".parse().unwrap());
    assert_eq!(of(LINK, worker), Caller::Worker("w0".parse().unwrap()), "it isn't believed who else it is");
}

#[test]
fn only_a_master_may_call_on_behalf_of_a_user() {
    let master = Identity::Master("m0".parse().unwrap());
    let bob = Identity::User { name: "bob".parse().unwrap(), role: Role::Admin };
    let actor = |identity| ask(KILL, None, Some(identity), STRICT).unwrap().actor.map(|it| it.to_string());
    assert_eq!(actor(&master).as_deref(), Some("ann"));
    assert_eq!(actor(&bob).as_deref(), Some("bob"));
}

#[test]
fn without_authentication_anyone_is_admitted_but_an_invalid_token_is_rejected() {
    for path in [STATUS, KILL, BACKUP, LINK, SEED, RAFT] {
        assert_eq!(ask(path, None, None, OPEN).unwrap(), Principal { caller: Caller::Anyone, actor: None }, "{path}");
    }
    assert_eq!(refused(ask(KILL, Some(&bearer(Role::Read)), None, OPEN)), "SQ6203");
    assert_eq!(refused(ask(KILL, Some("Bearer nonsense"), None, OPEN)), "SQ6202");
}

#[test]
fn a_certificate_without_an_identity_admits_only_open_methods() {
    let no_identity = Err(NotAnIdentity::MissingUri);
    for security in [STRICT, OPEN] {
        for call in protected() {
            let access_request = AccessRequest {
                call,
                authorization: None,
                identity: &no_identity,
                on_behalf_of: Some("ann"),
                of_worker: None,
                is_other_user: false,
                security,
            };
            let rejection = admit(&access_request, Some(&state()), NOW).unwrap_err();
            assert_eq!(rejection.denied.code().to_string(), "SQ6204", "{}", call.path);
        }
        let call = call("/grpc.health.v1.Health/Check").unwrap();
        let access_request = AccessRequest {
            call,
            authorization: None,
            identity: &no_identity,
            on_behalf_of: None,
            of_worker: None,
            is_other_user: false,
            security,
        };
        assert!(admit(&access_request, None, NOW).is_ok());
    }
}

#[test]
fn services_apply_the_role_of_the_user_behind_a_call() {
    let user = |role| Caller::User { name: "ann".parse().unwrap(), role };
    let (master, worker) = (Caller::Master("m".parse().unwrap()), Caller::Worker("w".parse().unwrap()));
    let (describe, download) = ("/squall.v1.Topologies/Get", "/squall.v1.Blobs/Get");
    let tokens_only = Security { tls: false, tokens: true };
    for (path, security, caller, role, expected) in [
        (describe, STRICT, master.clone(), Some("operate"), user(Role::Operate)),
        (describe, STRICT, master, None, user(Role::Read)),
        (describe, STRICT, user(Role::Read), Some("admin"), user(Role::Read)),
        (download, STRICT, user(Role::Read), None, user(Role::Read)),
        (download, tokens_only, user(Role::Read), None, worker),
    ] {
        let (call, of_worker) = (call(path).unwrap(), Some("w"));
        let access_request = AccessRequest {
            call,
            authorization: None,
            identity: &Ok(None),
            on_behalf_of: None,
            of_worker,
            is_other_user: false,
            security,
        };
        let principal = Principal { caller, actor: "ann".parse().ok() };
        assert_eq!(super::effective(&access_request, &principal, role), expected, "{principal:?} calls {path}");
    }
}

/// Returns the caller whose permissions apply to a call from the worker `w` on this machine, or the refusal's code.
fn local(path: &str, role: Option<Role>, is_other_user: bool, security: Security) -> Result<Caller, String> {
    let authorization = role.map(bearer);
    let access_request = AccessRequest {
        call: call(path).unwrap(),
        authorization: authorization.as_deref(),
        identity: &Ok(None),
        on_behalf_of: None,
        of_worker: Some("w"),
        is_other_user,
        security,
    };

    let principal = admit(&access_request, Some(&state()), NOW).map_err(|it| it.denied.code().to_string())?;
    Ok(super::effective(&access_request, &principal, None))
}

#[test]
fn another_local_user_needs_a_token_for_every_method() {
    for security in [OPEN, Security { tls: false, tokens: true }, Security { tls: true, tokens: false }] {
        for Call { path, .. } in protected() {
            assert_eq!(local(path, None, true, security).unwrap_err(), "SQ6201", "{path} with {security:?}");
        }
    }
    assert!(local(STATUS, Some(Role::Read), true, OPEN).is_ok());
}

#[test]
fn another_users_token_can_run_a_worker_but_no_master() {
    assert!(local(LINK, Some(Role::Operate), true, OPEN).is_ok());
    assert_eq!(local(LINK, Some(Role::Read), true, OPEN).unwrap_err(), "SQ6203");
    assert_eq!(local(RAFT, Some(Role::Admin), true, OPEN).unwrap_err(), "SQ6203");

    let reader = Caller::User { name: "read".parse().unwrap(), role: Role::Read };
    assert_eq!(local(PACKAGE, Some(Role::Read), true, OPEN), Ok(reader), "a worker's name grants no attachments");
}

#[test]
fn the_own_users_worker_downloads_its_packages_where_tokens_are_required() {
    let tokens_only = Security { tls: false, tokens: true };

    assert_eq!(local(PACKAGE, None, false, tokens_only), Ok(Caller::Worker("w".parse().unwrap())));
    assert_eq!(local(STATUS, None, false, tokens_only).unwrap_err(), "SQ6201");
    assert_eq!(refused(ask(PACKAGE, None, None, tokens_only)), "SQ6201");
    assert_eq!(local(PACKAGE, None, false, STRICT).unwrap_err(), "SQ6201");
}
