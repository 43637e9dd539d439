-- The changes between the snapshot and the checkpoint.
UPDATE accounts SET balance = 11.25 WHERE id = 1;
INSERT INTO orders VALUES (13, 4, 13);
