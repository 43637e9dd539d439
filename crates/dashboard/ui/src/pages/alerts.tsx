// The alerts that are firing in all topologies.

import { usePoll } from "../api/hooks";
import { apiUrl } from "../api/http";
import type { Alert, Alerts as Firing } from "../api/types";
import { Card, Empty, Loading, PageHeader } from "../components/layout";
import { FailureNotice, Notice } from "../components/notice";
import { type Column, Table } from "../components/table";
import { dateTime, NONE, number, plural } from "../format";
import { topologyHref } from "../router";

const POLL_MS = 2000;

function pairs(values: Record<string, string>): string {
  const texts = Object.entries(values).map(([name, value]) => `${name}=${value}`);
  return texts.join(", ") || NONE;
}

const COLUMNS: Column<Alert>[] = [
  { title: "Topology", cell: (it) => <a href={topologyHref(it.topology)}>{it.topology}</a>, sort: (it) => it.topology },
  { title: "Rule", cell: (it) => <span class="strong">{it.rule}</span>, sort: (it) => it.rule },
  { title: "Key", cell: (it) => pairs(it.key), sort: (it) => pairs(it.key) },
  { title: "Labels", cell: (it) => pairs(it.labels), sort: (it) => pairs(it.labels) },
  { title: "Message", cell: (it) => it.message, kind: "text" },
  { title: "Since", cell: (it) => dateTime(it.started_at_ms), sort: (it) => it.started_at_ms },
];

function List({ firing: { alerts, total, truncated, incomplete } }: { firing: Firing }) {
  return (
    <>
      {incomplete.length > 0 && (
        <Notice tone="amber" title="Alerts may be missing" alert>
          Some tasks of {incomplete.join(", ")} did not answer. They may be starting or recovering.
        </Notice>
      )}
      {truncated && (
        <Notice tone="amber" title={`Showing the oldest ${number(alerts.length)} of ${number(total)} firing alerts`} />
      )}
      <Card title="Firing" note={plural(total, "alert")}>
        {alerts.length > 0 ? (
          <Table label="Alerts" columns={COLUMNS} rows={alerts} rowKey={(it) => `${it.topology} ${it.alert_id}`} />
        ) : (
          <Empty icon="info" title={incomplete.length > 0 ? "No alerts found" : "No alerts are firing"}>
            <p>
              This page lists the open episodes of <code>alert</code> bolts.
            </p>
          </Empty>
        )}
      </Card>
    </>
  );
}

export function Alerts() {
  const { value, failure } = usePoll<Firing>(apiUrl(["alerts"]), POLL_MS);
  return (
    <>
      <PageHeader title="Alerts" />
      <FailureNotice failure={failure} />
      {!failure && (value ? <List firing={value} /> : <Loading />)}
    </>
  );
}
