//! Cases for encrypted connections.

use serde_json::json;
use squall_test_servers::Mysql;

use super::table::load;

pub fn ssl_mode_decides_what_is_verified(server: &Mysql) {
    server.sql(
        "CREATE USER encrypted@localhost REQUIRE SSL; GRANT SELECT ON test.* TO encrypted@localhost;
         CREATE USER certified@localhost REQUIRE X509; GRANT SELECT ON test.* TO certified@localhost",
    );
    let files = server.certificates();
    let ca = files.ca.display();
    let identity = format!("ssl-cert={}&ssl-key={}", files.client_cert.display(), files.client_key.display());

    let encrypted = server.url().replace("root@", "encrypted@");
    let certified = server.url().replace("root@", "certified@");
    // The certificate is not valid for this name.
    let by_name = encrypted.replace("127.0.0.1", "localhost");

    for (url, expected) in [
        (encrypted.clone(), Ok(())),
        (format!("{encrypted}?ssl-mode=disabled"), Err("authentication failed")),
        (format!("{by_name}?ssl-mode=REQUIRED"), Ok(())),
        (format!("{encrypted}?ssl-mode=verify_identity&ssl-ca={ca}"), Ok(())),
        (format!("{by_name}?ssl-ca={ca}"), Err("not valid for name")),
        (format!("{encrypted}?ssl-ca={}", files.other_ca.display()), Err("UnknownIssuer")),
        (format!("{encrypted}?ssl-mode=verify_identity"), Err("UnknownIssuer")),
        (format!("{encrypted}?ssl-ca={ca}.missing"), Err("cannot read `ssl-ca`")),
        (format!("{certified}?{identity}"), Ok(())),
        (certified, Err("authentication failed")),
    ] {
        match (load(&url, json!({ "query": "SELECT 1 AS n", "fields": { "n": "int" } })), expected) {
            (Err(error), Err(cause)) => assert!(error.contains(cause), "{url}: {error}"),
            (found, expected) => assert_eq!(found.map(drop), expected.map_err(str::to_owned), "{url}"),
        }
    }
}
