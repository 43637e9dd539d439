//! Describes the differences between a sink's target and its result.

use super::CompleteResult;

const DELETE: &str = "to delete them, apply or run the file with --rebuild --delete-stale";

/// A reason why a target may not equal the result.
pub(super) struct Finding {
    pub cause: String,
    pub next_step: String,
}

fn of_keys(cause: String, remedy: &str) -> Finding {
    Finding { cause, next_step: format!("{remedy}; if they belong there, set shared_target = true on the sink") }
}

/// Describes the `count` keys that the target has beside those of `result`.
pub(super) fn stale(count: u64, result: &CompleteResult) -> Option<Finding> {
    let cause = match count {
        0 => return None,
        1 => "the target has 1 key that is not in the result".to_owned(),
        _ => format!("the target has {count} keys that are not in the result"),
    };

    Some(match &result.rejecter {
        _ if result.is_shortened => {
            of_keys(cause + ", and had no row after --since", "empty the target, and repeat the rebuild")
        }
        Some(component) => {
            let name = component.as_str().split('.').next().unwrap_or_default();
            of_keys(
                format!("{cause}, perhaps because `{name}` has rejected rows"),
                &format!("fix `{name}` or give it on_error = \"skip\"; then, {DELETE}"),
            )
        }
        None if result.has_windows => {
            of_keys(cause, &format!("{DELETE}, after you have deleted any windows before the result's first"))
        }
        None => of_keys(cause, DELETE),
    })
}

/// Describes a comparison that has failed.
pub(super) fn unknown(reason: &str) -> Finding {
    of_keys(format!("the target may have keys that are not in the result: {reason}"), DELETE)
}

/// Describes the rows of a rebuild that the target has refused.
pub(super) fn refused(rows: usize) -> Option<Finding> {
    (rows > 0).then(|| Finding {
        cause: format!("the target has refused {rows} of the rebuild's rows, so it may keep their old values"),
        next_step: "fix the cause that `squall logs` shows, and repeat the rebuild".to_owned(),
    })
}

/// Describes a target that is another one than before a restart.
pub(super) fn replaced() -> Finding {
    Finding {
        cause: "the target is now in another database, or was created again, so it may lack earlier rows".to_owned(),
        next_step:
            "apply or run the file with --rebuild; if the rows were copied, set shared_target = true on the sink"
                .to_owned(),
    }
}
