-- Arroyo's dialect. The file is only compiled, so no server is contacted.
SET 'pipeline.name' = 'dialect-arroyo';
SET 'squall.dialect' = 'arroyo';

CREATE TABLE orders (shopName TEXT, amount DOUBLE, ts TIMESTAMP, WATERMARK FOR ts AS ts - INTERVAL '5 seconds') WITH (
  connector = 'kafka', type = 'source', topic = 'orders', format = 'json', bootstrap_servers = 'kafka.example.org:9092'
);

CREATE TABLE revenue (shop TEXT, total DOUBLE) WITH (
  connector = 'kafka', type = 'sink', topic = 'revenue', format = 'json', bootstrap_servers = 'kafka.example.org:9092'
);

INSERT INTO revenue SELECT shopName, sum(amount) FROM orders GROUP BY shopName, tumble(INTERVAL '1 minute');
