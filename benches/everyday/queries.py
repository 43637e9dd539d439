"""The queries, in SQL that both engines read. Each has one correct answer, of at most a few thousand rows."""

# Profile and tune with these.
TUNED = {
    "filter-count": "SELECT count(*) AS n FROM sales WHERE qty > 3",
    "revenue": "SELECT country, sum(price * qty) AS revenue FROM sales GROUP BY country",
    "summary": """
        SELECT status, is_gift, sum(qty) AS qty, sum(price) AS gross, sum(price * (1 - discount)) AS net,
               avg(weight) AS weight, count(*) AS n
        FROM sales WHERE day <= DATE '2026-11-01' GROUP BY status, is_gift""",
    "forecast": """
        SELECT sum(price * discount) AS saved FROM sales
        WHERE day >= DATE '2026-03-01' AND day < DATE '2026-09-01' AND discount BETWEEN 0.05 AND 0.07 AND qty < 5""",
    "extremes": "SELECT min(price) AS low, max(price) AS high, min(sold) AS earliest, max(weight) AS heavy FROM sales",
    "by-product": "SELECT product, count(*) AS n, avg(qty) AS qty, max(weight) AS heavy FROM sales GROUP BY product",
    "top-visitors": "SELECT visitor, count(*) AS n FROM sales GROUP BY visitor ORDER BY n DESC, visitor LIMIT 10",
    "distinct": "SELECT country, count(DISTINCT customer) AS customers FROM sales GROUP BY country",
    "like": "SELECT count(*) AS n FROM sales WHERE url LIKE '%/garden/%' AND note IS NOT NULL",
    "hourly": """
        SELECT date_trunc('hour', sold) AS slot, count(*) AS n, sum(weight) AS weight
        FROM sales WHERE country IN ('Country 1', 'Country 2', 'Country 3') GROUP BY 1""",
    "case": """
        SELECT status, sum(CASE WHEN qty > 5 THEN 1 ELSE 0 END) AS large, count(*) FILTER (WHERE is_gift) AS gifts
        FROM sales GROUP BY status""",
    "top-rows": "SELECT id, visitor, weight FROM sales ORDER BY weight DESC, id LIMIT 10",
    "needle": "SELECT id, url, price FROM sales WHERE customer = 4711",
    "join": """
        SELECT p.category, sum(s.price * s.qty) AS revenue
        FROM sales AS s JOIN products AS p ON p.id = s.product GROUP BY p.category""",
    "median": "SELECT country, median(weight) AS middle FROM sales GROUP BY country",
    "spread": "SELECT product, stddev(weight) AS spread FROM sales GROUP BY product",
    "correlation": "SELECT status, corr(weight, qty) AS r FROM sales GROUP BY status",
    "lag": """
        SELECT count(*) AS n FROM (
            SELECT qty - lag(qty) OVER (PARTITION BY visitor ORDER BY id) AS step FROM sales) AS t
        WHERE step > 0""",
    "best-two": """
        SELECT country, id FROM (
            SELECT country, id, row_number() OVER (PARTITION BY country ORDER BY weight DESC, id) AS place FROM sales
        ) AS t WHERE place <= 2""",
}

# Never tune with these, so that they show the speed of a user's own queries.
UNSEEN = {
    "two-keys": "SELECT country, status, sum(qty) AS qty, min(price) AS low FROM sales GROUP BY country, status",
    "monthly": """
        SELECT extract(month FROM day) AS number, avg(price) AS price, count(note) AS notes FROM sales GROUP BY 1""",
    "having": """
        SELECT count(*) AS n FROM (
            SELECT customer, sum(price) AS total FROM sales GROUP BY customer HAVING sum(price) > 3000) AS t""",
    "text": """
        SELECT split_part(url, '/', 4) AS section, avg(length(url)) AS letters FROM sales
        WHERE upper(status) <> 'RETURNED' GROUP BY 1""",
    "arithmetic": "SELECT qty % 3 AS rest, sum(weight * qty + 1) AS mass, max(id - customer) AS gap FROM sales GROUP BY 1",
    "visitors": "SELECT count(DISTINCT visitor) AS visitors FROM sales WHERE NOT is_gift OR qty = 1",
    "filtered-join": """
        SELECT s.country, count(*) AS n FROM sales AS s JOIN products AS p ON p.id = s.product
        WHERE p.name LIKE '%7' AND s.status = 'shipped' GROUP BY s.country""",
    "weekdays": """
        SELECT extract(dow FROM sold) AS number, count(DISTINCT product) AS products, max(qty * price) AS best
        FROM sales WHERE discount > 0 GROUP BY 1""",
    "big-spenders": """
        SELECT customer, sum(price * qty) AS spent FROM sales WHERE status <> 'returned'
        GROUP BY customer ORDER BY spent DESC, customer LIMIT 20""",
    "latest": "SELECT id, sold, coalesce(note, 'none') AS note FROM sales WHERE qty = 7 ORDER BY id DESC LIMIT 100",
}

QUERIES = TUNED | UNSEEN
