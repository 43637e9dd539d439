"""A query for each operator, over the streams of `streams.toml`.

Each has a column `r`, and a result that grows no faster than its input. `{tenth}` is a tenth of the number of rows.

With checkpoints, or if its name begins with `live-`, a query runs in a pipeline that reads its changes while the input
arrives. With `each-`, the pipeline reads a result after each row.
"""


def grouped(call: str) -> str:
    return f"SELECT {call} AS r FROM t GROUP BY k"


def windowed(call: str, window: str) -> str:
    return f"SELECT {call} AS r FROM {window} GROUP BY k, window_start, window_end"


def over(call: str, frame: str = "") -> str:
    return f"SELECT {call} OVER (PARTITION BY k ORDER BY id {frame}) AS r FROM t"


def over_time(call: str, frame: str = "") -> str:
    return f"SELECT {call} OVER (PARTITION BY k ORDER BY at {frame}) AS r FROM timed"


def joined(sides: str, condition: str) -> str:
    return f"SELECT b.v AS r FROM {sides} ON a.k = b.k AND {condition}"


SLIDING = "ROWS {tenth} PRECEDING"
DAY = "RANGE INTERVAL '1 day' PRECEDING"
NEAR = "a.v BETWEEN b.v AND b.v + 2"
NESTED = "SELECT median(s) AS r FROM (SELECT k, sum(x) AS s FROM t GROUP BY k, v / 2) GROUP BY k"

QUERIES = {
    "filter": "SELECT v + 1 AS r FROM t WHERE v % 2 = 0",
    "unnest": "SELECT r FROM t, UNNEST(ARRAY[k, v]) AS u(r)",
    "union": "SELECT k AS r FROM t UNION SELECT v FROM t",
    "except": "SELECT v AS r FROM t EXCEPT ALL SELECT k FROM t",
    "distinct": "SELECT DISTINCT k AS r FROM t",
    "group-sum": grouped("sum(x) + max(v)"),
    "group-distinct": grouped("count(DISTINCT v) + sum(DISTINCT v)"),
    "group-sketch": grouped("approx_count_distinct(v) + approx_quantile(x, 0.5)"),
    "group-median": grouped("median(x)"),
    "group-array": grouped("cardinality(array_agg(v ORDER BY x))"),
    "group-text": grouped("length(string_agg(v::text, ','))"),
    "group-nested": NESTED,
    "window-tumble": windowed("sum(v)", "TUMBLE(timed, at, '1m')"),
    "window-hop": windowed("sum(v)", "HOP(timed, at, '10s', '1m')"),
    "window-session": windowed("median(x)", "SESSION(timed, at, '5s')"),
    "window-top": "SELECT v AS r FROM TUMBLE(timed, at, '1m') "
    "QUALIFY row_number() OVER (PARTITION BY k, window_end ORDER BY v) <= 3",
    "top": "SELECT v AS r FROM t QUALIFY row_number() OVER (PARTITION BY k ORDER BY v) <= 3",
    "over-rank": over("rank()"),
    "over-lag": over("lag(v)"),
    "over-running-sum": over("sum(x)"),
    "over-running-median": over("median(x)"),
    "over-running-distinct": over("sum(DISTINCT v)"),
    "over-whole-median": "SELECT median(x) OVER (PARTITION BY k) AS r FROM t",
    "over-sliding-sum": over("sum(v)", SLIDING),
    "over-sliding-float": over("avg(x)", SLIDING),
    "over-sliding-decimal": over("sum(price)", "RANGE {tenth} PRECEDING"),
    "over-sliding-max": over("max(v)", SLIDING),
    "over-sliding-stddev": over("stddev(x)", SLIDING),
    "over-sliding-median": over("median(x)", SLIDING),
    "over-sliding-distinct": over("count(DISTINCT v)", SLIDING),
    "over-remaining": over("min(v)", "ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING"),
    "over-time-running": over_time("sum(x)"),
    "over-time-sliding": over_time("sum(x)", "RANGE INTERVAL '{tenth} seconds' PRECEDING"),
    "over-time-day": over_time("sum(x)", DAY),
    "over-time-distinct": over_time("count(DISTINCT v)", DAY),
    "over-time-median": over_time("median(x)", DAY),
    "over-time-running-median": over_time("median(x)"),
    "subquery-scalar": "SELECT v AS r FROM t WHERE v > (SELECT avg(v) FROM t)",
    "subquery-correlated": "SELECT v AS r FROM t a WHERE v > (SELECT avg(v) FROM t b WHERE b.k = a.k)",
    "subquery-in": "SELECT v AS r FROM t WHERE k IN (SELECT k FROM t WHERE v % 2 = 0)",
    "subquery-not-in": "SELECT v AS r FROM t WHERE v NOT IN (SELECT k FROM t)",
    "join-inner": "SELECT b.v AS r FROM t a JOIN t b ON a.k = b.id",
    "join-full": "SELECT b.v AS r FROM t a FULL JOIN t b ON a.k = b.id",
    "join-table": "SELECT b.v AS r FROM t a JOIN loaded b ON a.k = b.id",
    "join-interval": joined("timed a JOIN timed b", "a.at BETWEEN b.at AND b.at + INTERVAL '2 seconds'"),
    "join-temporal": "SELECT b.v AS r FROM timed a JOIN timed FOR SYSTEM_TIME AS OF a.at AS b ON a.k = b.k",
    "range-inner": joined("t a JOIN t b", NEAR),
    "range-left": joined("t a LEFT JOIN t b", NEAR),
    "range-overlap": joined("t a JOIN t b", "a.x < b.x + 1 AND b.x < a.x + 1"),
    "range-exists": f"SELECT v AS r FROM t a WHERE EXISTS (SELECT 1 FROM t b WHERE a.k = b.k AND {NEAR})",
    "range-table": joined("t a JOIN loaded b", NEAR),
    "dedupe": "SELECT k AS r FROM deduped",
    "alert": "SELECT k AS r FROM alerts",
    "pattern": "SELECT k AS r FROM patterns",
    "anomaly": "SELECT k AS r FROM scored",
    "learn": "SELECT k AS r FROM learned",
    "each-sum": "SELECT k, sum(x) AS r FROM t GROUP BY k",
    "each-median": "SELECT k, median(x) AS r FROM t GROUP BY k",
    "live-median": grouped("median(x)"),
    "live-mode": grouped("mode(v / 3)"),
    "live-nested": NESTED,
    "live-rank": over("rank()"),
    "live-lag-lead": over("lag(v) OVER (PARTITION BY k ORDER BY id) + lead(v)"),
    "live-running-sum": over("sum(x)"),
    "live-sliding-median": over("median(x)", "ROWS 100 PRECEDING"),
}
