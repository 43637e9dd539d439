-- A position holds the IDs of these objects and of the transaction that created them. On a new server, this script
-- always assigns the same ones.
DO $$
BEGIN
  WHILE txid_current() < 2000 LOOP
    COMMIT;
  END LOOP;

  CREATE TYPE tier AS ENUM ('basic', 'gold');
  CREATE TABLE accounts (id int PRIMARY KEY, owner text, balance numeric(12, 2), tier tier, opened date, notes text);
  ALTER TABLE accounts ALTER notes SET STORAGE EXTERNAL;

  CREATE TABLE orders (id int PRIMARY KEY, account int, amount int) PARTITION BY RANGE (id);
  CREATE TABLE old_orders PARTITION OF orders FOR VALUES FROM (0) TO (10);
  CREATE TABLE new_orders PARTITION OF orders FOR VALUES FROM (10) TO (20);

  CREATE TABLE visits (page text);
  ALTER TABLE visits REPLICA IDENTITY FULL;

  CREATE PUBLICATION squall_cdc_postgres FOR TABLE accounts, orders, visits WITH (publish_via_partition_root = true);
END $$;

-- The balance of account 4 is invalid, so its row is stored but not emitted.
INSERT INTO accounts VALUES
  (1, 'ada', 10.50, 'gold', '2020-02-29', 'first'),
  (2, 'bo', 20, 'basic', '2021-01-01', repeat('long', 1000)),
  (3, 'cy', 30, 'basic', NULL, NULL),
  (4, 'di', 'NaN', 'gold', '2022-01-01', repeat('wide', 1000));
INSERT INTO orders VALUES (1, 1, 5), (2, 2, 7), (11, 2, 9), (12, 3, 11);
INSERT INTO visits VALUES ('home'), ('home'), ('help');
