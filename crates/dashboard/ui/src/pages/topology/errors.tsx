// Errors and rejected records, grouped by message, and samples of bad records.

import type { ErrorGroup, TopologyDetail } from "../../api/types";
import { Card, Empty } from "../../components/layout";
import { Ago, Badge } from "../../components/status";
import { type Column, numberColumn, Table } from "../../components/table";
import { topologyHref } from "../../router";
import { Samples } from "./samples";

export function ErrorTable({ detail, errors }: { detail: TopologyDetail; errors: ErrorGroup[] }) {
  const seen = (title: string, at: (group: ErrorGroup) => number): Column<ErrorGroup> => ({
    title,
    kind: "number",
    sort: at,
    cell: (it) => <Ago at={at(it)} now={detail.at_ms} />,
  });
  const columns: Column<ErrorGroup>[] = [
    {
      title: "Kind",
      cell: (it) => (it.kind === "error" ? <Badge tone="red">Error</Badge> : <Badge tone="amber">Rejected</Badge>),
    },
    {
      title: "Component",
      sort: (it) => it.component,
      cell: ({ component }) => <a href={topologyHref(detail.summary.name, "", { component })}>{component}</a>,
    },
    { title: "Latest message", kind: "text", cell: (it) => <samp>{it.message}</samp> },
    numberColumn("Count", (it) => it.count),
    seen("First seen", (it) => it.first_seen_ms),
    seen("Last seen", (it) => it.last_seen_ms),
  ];
  return <Table label="Errors" columns={columns} rows={errors} />;
}

export function Errors({ detail, query }: { detail: TopologyDetail; query: URLSearchParams }) {
  return (
    <>
      <Card title="Errors and rejected records" note="Grouped by message">
        {detail.errors.length > 0 ? (
          <ErrorTable detail={detail} errors={detail.errors} />
        ) : (
          <Empty icon="ok" title="No errors or rejected records" />
        )}
      </Card>
      <Samples detail={detail} query={query} />
    </>
  );
}
