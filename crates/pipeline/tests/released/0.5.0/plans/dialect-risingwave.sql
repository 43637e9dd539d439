-- RisingWave's dialect. The file is only compiled, so no server is contacted.
SET 'pipeline.name' = 'dialect-risingwave';
SET 'squall.dialect' = 'risingwave';

CREATE SOURCE orders (shop VARCHAR, amount NUMERIC, ts TIMESTAMPTZ) WITH (
  connector = 'kafka', topic = 'orders', properties.bootstrap.server = 'kafka.example.org:9092'
) FORMAT PLAIN ENCODE JSON;

CREATE MATERIALIZED VIEW recent AS
SELECT shop, sum(amount) AS total FROM orders WHERE ts > now() - INTERVAL '1 day' GROUP BY shop;

CREATE MATERIALIZED VIEW minutes AS
SELECT window_start, count(*) AS n FROM TUMBLE(orders, ts, INTERVAL '1 minute') GROUP BY window_start;

CREATE SINK published FROM recent WITH (
  connector = 'kafka', topic = 'recent', properties.bootstrap.server = 'kafka.example.org:9092', primary_key = 'shop'
) FORMAT UPSERT ENCODE JSON;
