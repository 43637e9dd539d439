-- The changes after the checkpoint. The log has only the keys of deleted rows, and omits the long, unchanged notes.
DELETE FROM accounts WHERE id = 1;
DELETE FROM orders WHERE id = 11;
UPDATE accounts SET balance = 40 WHERE id IN (2, 4);
UPDATE accounts SET id = 5 WHERE id = 3;
TRUNCATE visits;
INSERT INTO visits VALUES ('last');
