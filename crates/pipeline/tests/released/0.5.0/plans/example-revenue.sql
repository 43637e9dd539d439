-- Prints the revenue of three shops every two seconds, from generated orders.
--
--   squall run examples/revenue.sql

SET 'pipeline.name' = 'revenue';

SET 'squall.dialect' = 'flink';

CREATE TABLE orders (
  shop INT,
  price DECIMAL(6, 2),
  quantity INT,
  amount AS price * quantity,
  ordered_at TIMESTAMP(3),
  WATERMARK FOR ordered_at AS ordered_at - INTERVAL '1' SECOND
) WITH (
  'connector' = 'datagen',
  'rows-per-second' = '100',
  'fields.shop.min' = '1',
  'fields.shop.max' = '3',
  'fields.price.max' = '50',
  'fields.quantity.min' = '1',
  'fields.quantity.max' = '5'
);

CREATE TABLE report (
  shop INT,
  since TIMESTAMP(3),
  revenue DECIMAL(12, 2)
) WITH ('connector' = 'print');

INSERT INTO report
SELECT shop, window_start, SUM(amount)
FROM TABLE(TUMBLE(TABLE orders, DESCRIPTOR(ordered_at), INTERVAL '2' SECONDS))
GROUP BY shop, window_start, window_end;
