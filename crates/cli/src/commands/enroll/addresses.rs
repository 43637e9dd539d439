//! Adds later masters to a node's client settings, so that the CLI works while this node's master is down.

use std::path::Path;
use std::time::Duration;

use squall_daemon::chain;

use crate::client::settings_file;
use crate::error::CliError;
use crate::file;

const INTERVAL: Duration = Duration::from_secs(5);

/// Keeps adding the masters that the node's worker knows to the file `settings`. Ends if it cannot write the file.
pub(super) async fn follow(worker_dir: &Path, settings: &Path) {
    loop {
        if let Err(error) = update(settings, &squall_worker::known_masters(worker_dir)) {
            return tracing::warn!("cannot add the masters to the client settings: {}", chain(&error));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn update(settings: &Path, masters: &[String]) -> Result<(), CliError> {
    // An operator may have removed the file, because it has the admin token.
    let old = file::read_text(settings).unwrap_or_default();
    let Some(new) = with_masters(&old, masters) else { return Ok(()) };

    let default = settings_file(|name| std::env::var(name).ok());
    let copy = default.filter(|path| file::read_text(path).is_ok_and(|text| text == old));
    file::replace(settings, &new, true)?;
    copy.map_or(Ok(()), |path| file::replace(&path, &new, true))
}

/// Appends masters to `connect`. Returns `None` if it lists all of them, or if the text has no such line.
fn with_masters(text: &str, masters: &[String]) -> Option<String> {
    let line = |list: &str| format!("connect = {}", toml::Value::from(list));
    let table = text.parse::<toml::Table>().ok()?;
    let old = table.get("connect")?.as_str()?;

    let added = masters.iter().map(String::as_str).filter(|master| old.split(',').all(|it| it.trim() != *master));
    let new = Vec::from_iter([old].into_iter().chain(added)).join(",");
    Some(text.replace(&line(old), &line(&new))).filter(|changed| changed != text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_masters_change_the_text() {
        let masters = ["a:1".to_owned(), "b:1".to_owned()];
        let text = with_masters("connect = \"proxy:1,a:1\" # ours\ntoken = \"t\"\n", &masters).unwrap();

        assert_eq!(text, "connect = \"proxy:1,a:1,b:1\" # ours\ntoken = \"t\"\n");
        assert_eq!(with_masters(&text, &masters), None);
        assert_eq!(with_masters("", &masters), None);
    }
}
