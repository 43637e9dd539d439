-- Each kind of query in Flink's dialect. The file is only compiled, so no server is contacted.
SET 'pipeline.name' = 'dialect-flink';
SET 'squall.dialect' = 'flink';
SET 'table.local-time-zone' = 'Europe/Oslo';

CREATE TABLE orders (
  id INT,
  shop STRING,
  currency STRING,
  amount DECIMAL(10, 2),
  tags ARRAY<STRING>,
  headers MAP<STRING, BYTES> METADATA VIRTUAL,
  ts TIMESTAMP(3),
  arrived AS PROCTIME(),
  WATERMARK FOR ts AS ts - INTERVAL '5' SECOND
) WITH (
  'connector' = 'kafka', 'topic-pattern' = 'orders-.*', 'format' = 'json',
  'properties.bootstrap.servers' = 'kafka.example.org:9092', 'scan.startup.mode' = 'earliest-offset'
);

CREATE TABLE payments (id INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH (
  'connector' = 'kafka', 'topic' = 'payments', 'format' = 'csv', 'properties.bootstrap.servers' = 'kafka.example.org:9092'
);

CREATE TABLE clicks (ts TIMESTAMP(3), arrived AS PROCTIME(), WATERMARK FOR ts AS ts) WITH ('connector' = 'datagen');

CREATE TABLE rates (
  currency STRING, rate DOUBLE, ts TIMESTAMP(3), WATERMARK FOR ts AS ts, PRIMARY KEY (currency) NOT ENFORCED
) WITH (
  'connector' = 'upsert-kafka', 'topic' = 'rates', 'key.format' = 'raw', 'value.format' = 'json',
  'properties.bootstrap.servers' = 'kafka.example.org:9092'
);

CREATE TABLE visits (page STRING) WITH (
  'connector' = 'kafka', 'topic' = 'visits', 'format' = 'debezium-json',
  'properties.bootstrap.servers' = 'kafka.example.org:9092'
);

CREATE TABLE shops (shop STRING, city STRING) WITH (
  'connector' = 'jdbc', 'url' = 'jdbc:mysql://db.example.org/shop', 'table-name' = 'shops',
  'username' = 'plant', 'password' = SECRET db
);

CREATE TABLE archive (id INT, shop STRING) PARTITIONED BY (shop) WITH (
  'connector' = 'filesystem', 'path' = 'file:///srv/archive', 'format' = 'json'
);

INSERT INTO archive SELECT id / 2, CONCAT(shop, '!') FROM orders WHERE CAST(amount AS INT) > 2;
INSERT INTO archive VALUES (1, 'a'), (2, 'b');

CREATE MATERIALIZED VIEW grouped AS
SELECT shop, AVG(id) AS mean, SUM(amount) AS total, COUNT(DISTINCT currency) AS n, LISTAGG(currency) AS names
FROM orders GROUP BY shop;

CREATE MATERIALIZED VIEW pages AS SELECT page, COUNT(*) AS n FROM visits GROUP BY page;
CREATE MATERIALIZED VIEW rolled_up AS SELECT shop, currency, SUM(id) AS s FROM orders GROUP BY ROLLUP (shop, currency);
CREATE MATERIALIZED VIEW currencies AS SELECT DISTINCT currency FROM orders;

CREATE MATERIALIZED VIEW tumbling AS
SELECT window_start, AVG(id) AS mean FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR(ts), INTERVAL '1' MINUTE))
GROUP BY window_start, window_end;

CREATE MATERIALIZED VIEW hopping AS
SELECT window_start, MAX(amount) AS most
FROM TABLE(HOP(TABLE orders, DESCRIPTOR(ts), INTERVAL '1' MINUTE, INTERVAL '5' MINUTE))
GROUP BY window_start, window_end;

CREATE MATERIALIZED VIEW cumulating AS
SELECT window_end, SUM(id) AS s FROM TABLE(CUMULATE(TABLE orders, DESCRIPTOR(ts), INTERVAL '1' MINUTE, INTERVAL '1' HOUR))
GROUP BY window_start, window_end;

CREATE MATERIALIZED VIEW sessions AS SELECT shop, COUNT(*) AS n FROM orders GROUP BY shop, SESSION(ts, INTERVAL '1' MINUTE);
CREATE MATERIALIZED VIEW arrivals AS SELECT COUNT(*) AS n FROM clicks GROUP BY TUMBLE(arrived, INTERVAL '1' MINUTE);

CREATE MATERIALIZED VIEW top_orders AS
SELECT shop, id, r FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY shop ORDER BY amount DESC) AS r FROM orders) WHERE r <= 3;

CREATE MATERIALIZED VIEW first_orders AS
SELECT id, shop FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY ts) AS r FROM orders) WHERE r = 1;

CREATE MATERIALIZED VIEW last_orders AS
SELECT id, shop FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY id ORDER BY arrived DESC) AS r FROM orders) WHERE r = 1;

CREATE MATERIALIZED VIEW running AS
SELECT id, AVG(id) OVER (PARTITION BY shop ORDER BY ts ROWS BETWEEN 9 PRECEDING AND CURRENT ROW) AS mean FROM orders;

CREATE MATERIALIZED VIEW joined AS SELECT o.id, p.ts FROM orders AS o LEFT JOIN payments AS p ON p.id = o.id;

CREATE MATERIALIZED VIEW paid AS
SELECT o.id FROM orders AS o JOIN payments AS p ON p.id = o.id AND p.ts BETWEEN o.ts AND o.ts + INTERVAL '1' HOUR;

CREATE MATERIALIZED VIEW converted AS
SELECT o.id, o.amount * r.rate AS amount FROM orders AS o JOIN rates FOR SYSTEM_TIME AS OF o.ts AS r ON r.currency = o.currency;

CREATE MATERIALIZED VIEW located AS
SELECT o.id, s.city FROM orders AS o JOIN shops FOR SYSTEM_TIME AS OF o.arrived AS s ON s.shop = o.shop;

CREATE MATERIALIZED VIEW unpaid AS SELECT id FROM orders WHERE id NOT IN (SELECT id FROM payments);
CREATE MATERIALIZED VIEW common AS SELECT id FROM orders INTERSECT SELECT id FROM payments;
CREATE MATERIALIZED VIEW tagged AS SELECT id, tag FROM orders CROSS JOIN UNNEST(tags) AS t (tag);
