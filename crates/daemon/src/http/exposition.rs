//! Chooses between OpenMetrics and the Prometheus text format. Both have the same samples.

use std::collections::HashMap;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the content type and body for a client's `Accept` header.
pub(super) fn negotiate(accept: Option<&str>, open_metrics: String) -> (&'static str, String) {
    let wants_open_metrics = |range: &str| {
        let mut parts = range.split(';').map(str::trim);
        let is_refusal = |parameter: &str| parameter.strip_prefix("q=").is_some_and(|q| q.parse() == Ok(0.0_f32));
        parts.next().is_some_and(|it| it.eq_ignore_ascii_case("application/openmetrics-text")) && !parts.any(is_refusal)
    };
    if accept.is_some_and(|accept| accept.split(',').any(wants_open_metrics)) {
        (OPEN_METRICS, open_metrics)
    } else {
        (PROMETHEUS, to_prometheus(&open_metrics))
    }
}

/// Converts OpenMetrics text to the Prometheus text format, in which a family has the same name as its samples, and
/// there are no `info` types, units or end marker.
fn to_prometheus(open_metrics: &str) -> String {
    let types: HashMap<_, _> =
        open_metrics.lines().filter_map(|it| it.strip_prefix("# TYPE ")?.split_once(' ')).collect();
    let suffix = |name| match types.get(name) {
        Some(&"counter") => "_total",
        Some(&"info") => "_info",
        _ => "",
    };
    let mut text = String::with_capacity(open_metrics.len());
    for line in open_metrics.lines() {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some(keyword @ ("HELP" | "TYPE")), Some(name), Some(rest)) => {
                let rest = if (keyword, rest) == ("TYPE", "info") { "gauge" } else { rest };
                text.extend(["# ", keyword, " ", name, suffix(name), " ", rest, "\n"]);
            }
            (Some("#"), ..) => {}
            _ => text.extend([line, "\n"]),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const METRICS: &str = "# HELP b Build.\n# TYPE b info\nb_info{v=\"1\"} 1\n\
        # HELP c_bytes Bytes sent.\n# TYPE c_bytes counter\n# UNIT c_bytes bytes\nc_bytes_total 2\n# EOF\n";

    #[test]
    fn a_client_that_asks_for_open_metrics_gets_it() {
        let accept = "application/openmetrics-text;version=1.0.0;q=0.5, text/plain;version=0.0.4;q=0.3,*/*;q=0.1";
        assert_eq!(negotiate(Some(accept), METRICS.to_owned()), (OPEN_METRICS, METRICS.to_owned()));
    }

    #[test]
    fn other_clients_get_the_prometheus_format() {
        let expected = "# HELP b_info Build.\n# TYPE b_info gauge\nb_info{v=\"1\"} 1\n\
            # HELP c_bytes_total Bytes sent.\n# TYPE c_bytes_total counter\nc_bytes_total 2\n";
        for accept in [None, Some("*/*"), Some("text/plain"), Some("application/openmetrics-text; q=0, */*")] {
            assert_eq!(negotiate(accept, METRICS.to_owned()), (PROMETHEUS, expected.to_owned()), "{accept:?}");
        }
    }
}
