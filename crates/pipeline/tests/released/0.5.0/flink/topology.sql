-- State whose keys or values differ in Flink's dialect, in a local time zone.
SET 'pipeline.name' = 'flink';
SET 'parallelism.default' = '2';
SET 'squall.dialect' = 'flink';
SET 'table.local-time-zone' = 'Asia/Shanghai';

CREATE TABLE events (
  id INT,
  device STRING,
  n INT,
  temp DOUBLE,
  price DECIMAL(10, 3),
  `at` TIMESTAMP_LTZ(3),
  WATERMARK FOR `at` AS `at` - INTERVAL '10' SECOND
) WITH (
  'connector' = 'filesystem', 'path' = 'input/events.jsonl', 'format' = 'json',
  'json.timestamp-format.standard' = 'ISO-8601', 'squall.follow' = 'false'
);

CREATE TABLE series (id INT, `at` TIMESTAMP_LTZ(3), WATERMARK FOR `at` AS `at` - INTERVAL '1' SECOND) WITH (
  'connector' = 'filesystem', 'path' = 'input/series.jsonl', 'format' = 'json',
  'json.timestamp-format.standard' = 'ISO-8601', 'squall.follow' = 'false'
);

CREATE TABLE totals (
  k STRING, mean INT, wrapped INT, price DECIMAL(38, 6), spread DOUBLE, temp FLOAT, PRIMARY KEY (k) NOT ENFORCED
) WITH ('connector' = 'filesystem', 'path' = 'out/totals', 'format' = 'debezium-json');

INSERT INTO totals
SELECT COALESCE(CONCAT(device, '!'), 'none'), AVG(id), SUM(id + 2147483000), AVG(price), VAR_POP(CAST(id AS DOUBLE)), SUM(CAST(id AS FLOAT) / 4)
FROM events GROUP BY COALESCE(CONCAT(device, '!'), 'none');

CREATE TABLE hours (`hour` STRING, n BIGINT, PRIMARY KEY (`hour`) NOT ENFORCED)
WITH ('connector' = 'filesystem', 'path' = 'out/hours', 'format' = 'debezium-json');

INSERT INTO hours SELECT DATE_FORMAT(`at`, 'yyyy-MM-dd HH'), COUNT(*) FROM events GROUP BY DATE_FORMAT(`at`, 'yyyy-MM-dd HH');

CREATE TABLE lowest (id INT, n INT)
WITH ('connector' = 'filesystem', 'path' = 'out/lowest', 'format' = 'debezium-json');

-- NULL is the least value.
INSERT INTO lowest SELECT id, n FROM (SELECT id, n, ROW_NUMBER() OVER (ORDER BY n, id DESC) AS r FROM events) WHERE r <= 3;

CREATE TABLE windows (device STRING, since TIMESTAMP(3), mean INT, hottest STRING)
WITH ('connector' = 'filesystem', 'path' = 'out/windows', 'format' = 'json');

INSERT INTO windows
SELECT device, window_start, AVG(n), CAST(MAX(temp) AS STRING)
FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(`at`), INTERVAL '1' HOUR))
GROUP BY device, window_start, window_end;

CREATE TABLE sessions (n BIGINT, mean INT)
WITH ('connector' = 'filesystem', 'path' = 'out/sessions', 'format' = 'json');

-- The rows are exactly one gap apart, so they form one session.
INSERT INTO sessions SELECT COUNT(*), AVG(id) FROM series GROUP BY SESSION(`at`, INTERVAL '1' SECOND);

CREATE TABLE running (id INT, mean INT)
WITH ('connector' = 'filesystem', 'path' = 'out/running', 'format' = 'json');

INSERT INTO running
SELECT * FROM (SELECT id, AVG(id) OVER (ORDER BY `at` ROWS BETWEEN 99 PRECEDING AND CURRENT ROW) FROM series)
WHERE MOD(id, 40) = 0;

CREATE TABLE pairs (id INT, other INT)
WITH ('connector' = 'filesystem', 'path' = 'out/pairs', 'format' = 'json');

-- The cast truncates.
INSERT INTO pairs SELECT a.id, b.id FROM events AS a JOIN events AS b ON CAST(a.temp AS INT) = b.id WHERE MOD(a.id, 5) = 0;
