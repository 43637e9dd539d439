-- The server refuses one of the staged rows, so the marker lists it.
CREATE TABLE events (
  id BIGINT CHECK (id <> 7), device TEXT, temp DOUBLE, ok BOOLEAN, raw BLOB, doc JSON, at DATETIME(6)
);
