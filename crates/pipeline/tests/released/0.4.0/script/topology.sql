-- The components that a SQL file is translated to: a computed watermark, views, several inserts, and converted keys.
SET 'pipeline.name' = 'script';
SET 'parallelism.default' = '2';

CREATE TABLE events (
  id INT,
  device STRING,
  n INT,
  price DECIMAL(10, 3),
  `at` TIMESTAMP_LTZ(3),
  ts AS `at` + INTERVAL '1' SECOND,
  WATERMARK FOR ts AS ts - INTERVAL '10' SECOND
) WITH (
  'connector' = 'filesystem', 'path' = 'input/events.jsonl', 'format' = 'json',
  'json.timestamp-format.standard' = 'ISO-8601', 'squall.follow' = 'false'
);

CREATE TABLE windows (device STRING, since TIMESTAMP(3), total DECIMAL(14, 2))
WITH ('connector' = 'filesystem', 'path' = 'out/windows', 'format' = 'json');

CREATE TABLE totals (k DECIMAL(4, 1), n BIGINT, mean INT, PRIMARY KEY (k) NOT ENFORCED)
WITH ('connector' = 'filesystem', 'path' = 'out/totals', 'format' = 'debezium-json');

CREATE TABLE firsts (id INT)
WITH ('connector' = 'filesystem', 'path' = 'out/firsts', 'format' = 'json');

CREATE VIEW sampled AS SELECT id, n FROM events WHERE MOD(id, 5) = 0;

INSERT INTO windows
SELECT device, window_start, SUM(price)
FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '1' HOUR))
GROUP BY device, window_start, window_end;

INSERT INTO totals SELECT MOD(id, 3), COUNT(*), AVG(id) FROM sampled GROUP BY MOD(id, 3);

INSERT INTO firsts SELECT DISTINCT MOD(id, 60) FROM events;
INSERT INTO firsts SELECT a.id FROM sampled AS a JOIN sampled AS b ON b.id = 95 - a.id;
