//! Tests of token parsing, authentication and roles.

use proptest::prelude::*;
use squall_types::cluster::Revision;

use super::*;

const NOW: UnixMillis = UnixMillis::new(1_000);

fn token(secret: &Secret, role: Role, expires_at: Option<UnixMillis>) -> Token {
    let user = "ann".parse().unwrap();
    Token {
        user,
        role,
        hash: secret.hash(),
        created_at: NOW,
        expires_at,
        revision: Revision::new(1),
        results: Vec::new(),
    }
}

fn identify(
    header: Option<&str>,
    certificate: Option<&str>,
    known: Option<Token>,
    required: bool,
) -> Result<Caller, Denied> {
    let certificate = certificate.map(str::parse).transpose();
    let lookup = |hash: &SecretHash| known.filter(|token| token.hash == *hash);
    Caller::identify(header, &certificate, lookup, NOW, required)
}

#[test]
fn a_valid_token_identifies_its_user_and_role() {
    let secret = Secret::new([7; 32]);
    for scheme in ["Bearer", "bearer", "BEARER"] {
        let header = format!("{scheme} {}", secret.reveal());
        let caller = identify(Some(&header), None, Some(token(&secret, Role::Operate, None)), true).unwrap();
        assert_eq!((caller.to_string(), caller.actor()), ("user ann".to_owned(), Some("ann".parse().unwrap())));
        assert_eq!(caller.require_role(Role::Operate), Ok(()));
        let denied = caller.require_role(Role::Admin).unwrap_err();
        assert_eq!(denied.to_string(), "permission denied: user ann has the role operate, but admin is required");
        assert_eq!((denied.code().number(), denied.is_unknown_caller()), (6203, false));
    }
}

#[test]
fn a_certificate_without_an_identity_is_refused_even_if_authentication_is_optional() {
    let secret = Secret::new([7; 32]);
    for required in [true, false] {
        let denied = identify(None, Some("squall:boss:eve"), None, required).unwrap_err();
        assert_eq!((denied.code().number(), denied.is_unknown_caller()), (6204, true));
    }
    let header = format!("Bearer {}", secret.reveal());
    let known = Some(token(&secret, Role::Read, None));
    assert!(
        identify(Some(&header), Some("squall:boss:eve"), known, true).is_ok(),
        "a token alone counts where one is shown"
    );
}

#[test]
fn an_unknown_expired_or_malformed_token_is_refused_even_if_authentication_is_optional() {
    let secret = Secret::new([7; 32]);
    let header = format!("Bearer {}", secret.reveal());
    let other = token(&Secret::new([8; 32]), Role::Admin, None);
    for (header, known) in [
        (header.as_str(), None),
        (&header, Some(other)),
        (&header, Some(token(&secret, Role::Admin, Some(NOW)))),
        ("Basic abc", None),
        ("Bearer", None),
        ("Bearer sqt_short", None),
        ("", None),
    ] {
        assert_eq!(
            identify(Some(header), Some("squall:user:admin:bob"), known, false),
            Err(Denied::Unknown),
            "{header}"
        );
    }
    let still_good = token(&secret, Role::Read, Some(NOW.plus(std::time::Duration::from_millis(1))));
    assert!(identify(Some(&header), None, Some(still_good), true).is_ok());
}

#[test]
fn without_a_token_the_certificate_identifies_the_caller() {
    let by = |certificate| identify(None, Some(certificate), None, true).unwrap();
    assert_eq!(by("squall:user:read:bob").require_role(Role::Operate).unwrap_err().code().number(), 6203);
    assert_eq!(by("squall:user:admin:bob").require_role(Role::Admin), Ok(()));
    assert_eq!(identify(None, None, None, true), Err(Denied::NoCredentials));
    let anyone = identify(None, None, None, false).unwrap();
    assert_eq!((anyone.require_role(Role::Admin), anyone.actor()), (Ok(()), None));
}

#[test]
fn a_worker_acts_only_as_itself_and_a_user_never_as_a_daemon() {
    let by = |certificate| identify(None, Some(certificate), None, true).unwrap();
    let (node_1, node_2) = ("node-1".parse().unwrap(), "node-2".parse().unwrap());
    let worker = by("squall:worker:node-1");
    assert!(worker.may_be_worker(&node_1).is_ok());
    assert!(worker.may_be_worker(&node_2).is_err() && worker.may_be_master().is_err());
    let denied = worker.require_role(Role::Read).unwrap_err();
    assert_eq!(denied.to_string(), "permission denied: worker node-1 is not authenticated as user");
    let master = by("squall:master:m-1");
    assert!(master.may_be_master().is_ok() && master.may_be_worker(&node_1).is_ok());
    let admin = by("squall:user:admin:bob");
    assert!(admin.may_be_master().is_err());
    assert_eq!(
        admin.may_be_worker(&node_1).unwrap_err().to_string(),
        "permission denied: user bob is not authenticated as worker node-1"
    );
}

#[test]
fn only_reveal_shows_a_secret() {
    let secret = Secret::new([0xab; 32]);
    assert_eq!(secret.reveal(), format!("sqt_{}", "ab".repeat(32)));
    assert!(!format!("{secret:?}").contains("ab"));
}

proptest! {
    #[test]
    fn secrets_round_trip_and_have_distinct_hashes(one: [u8; 32], two: [u8; 32]) {
        let (a, b) = (Secret::new(one), Secret::new(two));
        prop_assert_eq!(Secret::parse(a.reveal()), Some(a.clone()));
        prop_assert_eq!(a.hash() == b.hash(), one == two);
    }

    #[test]
    fn parsing_a_header_never_panics_and_accepts_only_complete_secrets(text in "\\PC{0,80}|sqt_[0-9a-fA-F]{60,66}") {
        let _ = identify(Some(&text), None, None, false);
        if let Some(secret) = Secret::parse(&text) {
            prop_assert_eq!(secret.reveal(), text);
        }
    }
}
