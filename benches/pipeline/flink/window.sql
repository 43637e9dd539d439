CREATE TABLE events (ad_id STRING, event_type STRING, event_time TIMESTAMP_LTZ(3),
  WATERMARK FOR event_time AS event_time - INTERVAL '2' SECOND) {events};
CREATE TABLE results (ad_id STRING, window_start TIMESTAMP(3), `views` BIGINT) {results};
INSERT INTO results SELECT ad_id, window_start, COUNT(*)
FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(event_time), INTERVAL '10' SECOND))
WHERE event_type = 'view' GROUP BY ad_id, window_start, window_end;
