CREATE TABLE events (ad_id STRING, ad_type STRING, event_type STRING, event_time STRING) {events};
CREATE TABLE results (ad_id STRING, event_time STRING, ad_type STRING) {results};
INSERT INTO results SELECT ad_id, event_time, UPPER(ad_type) FROM events WHERE event_type = 'view';
