-- The logic of a SQL file is hashed after its translation. The file is only compiled, so no server is contacted.
SET 'pipeline.name' = 'flink';

CREATE TABLE orders (
  shop STRING,
  amount DECIMAL(10, 2),
  ts TIMESTAMP(3) METADATA FROM 'timestamp',
  WATERMARK FOR ts AS ts - INTERVAL '5' SECOND
) WITH (
  'connector' = 'kafka', 'topic' = 'orders', 'format' = 'json',
  'properties.bootstrap.servers' = 'kafka.example.org:9092', 'scan.startup.mode' = 'earliest-offset'
);

CREATE TABLE shops (shop STRING, city STRING, PRIMARY KEY (shop) NOT ENFORCED) WITH (
  'connector' = 'postgres-cdc', 'hostname' = 'db.example.org', 'username' = 'plant', 'password' = SECRET db,
  'database-name' = 'shop', 'schema-name' = 'public', 'table-name' = 'shops'
);

CREATE TABLE numbers (n INT) WITH ('connector' = 'datagen', 'fields.n.min' = '1', 'fields.n.max' = '9');

CREATE TABLE revenue (shop STRING, since TIMESTAMP(3), total DECIMAL(14, 2), PRIMARY KEY (shop, since) NOT ENFORCED) WITH (
  'connector' = 'jdbc', 'url' = 'jdbc:postgresql://db.example.org/shop', 'table-name' = 'Revenue',
  'username' = 'plant', 'password' = SECRET db
);

CREATE TABLE cities (city STRING, n BIGINT, PRIMARY KEY (city) NOT ENFORCED) WITH (
  'connector' = 'upsert-kafka', 'topic' = 'cities', 'key.format' = 'json', 'value.format' = 'json',
  'properties.bootstrap.servers' = 'kafka.example.org:9092'
);

CREATE TABLE archive (shop STRING, amount DECIMAL(10, 2)) WITH (
  'connector' = 'filesystem', 'path' = 'file:///srv/archive', 'format' = 'csv'
);

CREATE TABLE printed (n INT) WITH ('connector' = 'print');

INSERT INTO revenue
SELECT shop, window_start, SUM(amount)
FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR(ts), INTERVAL '1' MINUTE))
GROUP BY shop, window_start, window_end;

INSERT INTO cities SELECT city, COUNT(*) FROM shops GROUP BY city;
INSERT INTO archive SELECT shop, amount FROM orders;
INSERT INTO printed SELECT n FROM numbers;
