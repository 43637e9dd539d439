// A topology's results as live charts, tables and numbers.

import { useMemo, useState } from "preact/hooks";
import { useStream } from "../../api/hooks";
import { apiUrl } from "../../api/http";
import type { TopologyDetail, ViewSpec, ViewUpdate } from "../../api/types";
import { Chart } from "../../components/chart";
import { IconButton, Snippet } from "../../components/controls";
import { Card, Empty, Loading } from "../../components/layout";
import { FailureNotice } from "../../components/notice";
import { Ago, LiveBadge } from "../../components/status";
import { Table } from "../../components/table";
import { saveCsv } from "../../csv";
import { compact, number, plural, valueText } from "../../format";
import { TopologyGraph } from "../../graph/graph";
import { linesOf, numberOf } from "./lines";
import { valueColumns } from "./values";

/** A graph with at most this many components is shown under the views. */
const SMALL_GRAPH = 20;

const EXAMPLE = `[view.speed]
input = "roads"
type = "line"
x = "window_start"
y = "speed"
series = "road"`;

interface ViewProps {
  spec: ViewSpec;
  update: ViewUpdate;
}

/** Follows all views of a topology over one connection. */
export function useViews({ summary, views }: TopologyDetail) {
  const [updates, setUpdates] = useState<ReadonlyMap<string, ViewUpdate>>(new Map());
  // The fragment never reaches the server. It reconnects the stream when a new version may have other views.
  const url = `${apiUrl(["topologies", summary.name, "views"])}#${summary.version}`;
  const connection = useStream(views.length > 0 ? url : null, {
    view: (update) => setUpdates((old) => new Map(old).set(update.view, update)),
  });
  return { updates, connection };
}

function LineView({ spec, update }: ViewProps) {
  const { hidden, ...lines } = useMemo(() => linesOf(spec, update), [spec, update]);
  const axisFormat = (value: number) => (Math.abs(value) < 1000 ? number : compact)(value);
  return (
    <>
      <Chart label={spec.title} {...lines} format={number} axisFormat={axisFormat} height={250} fitted zoomable />
      {hidden > 0 && (
        <footer class="muted small">
          Showing the {lines.series.length} most recent of {lines.series.length + hidden} lines
        </footer>
      )}
    </>
  );
}

function BarView({ spec, update: { columns, rows } }: ViewProps) {
  const [x, y] = [columns.indexOf(spec.x ?? ""), columns.indexOf(spec.y[0] ?? "")];
  const bars = rows.map((row) => ({ label: valueText(row[x]), value: numberOf(row[y]) }));
  const longest = Math.max(...bars.map(({ value }) => Math.abs(value ?? 0)), Number.MIN_VALUE);
  return (
    <ol class="bars">
      {bars.map(({ label, value }, index) => (
        <li key={index}>
          <span class="truncate" title={label}>
            {label}
          </span>
          <span
            class={(value ?? 0) < 0 ? "bar negative" : "bar"}
            style={{ width: `${(Math.abs(value ?? 0) / longest) * 100}%` }}
          />
          <b>{number(value)}</b>
        </li>
      ))}
    </ol>
  );
}

function NumberView({ spec, update: { columns, rows } }: ViewProps) {
  const value = rows.at(-1)?.[columns.indexOf(spec.y[0] ?? "")];
  return <p class="big-number">{typeof value === "number" ? number(value) : valueText(value)}</p>;
}

function TableView({ spec, update: { columns, rows } }: ViewProps) {
  return (
    <Table label={spec.title} columns={valueColumns(columns, rows, (row) => row)} rows={rows.toReversed()} bounded />
  );
}

const KINDS = { line: LineView, bar: BarView, number: NumberView, table: TableView };

/** Says which rows a view shows when it has left some out. */
function selectionText({ kind, downsample }: ViewSpec, { rows, received }: ViewUpdate): string {
  if (downsample) return `Downsampled to ${plural(rows.length, "point")} from ${plural(received, "row")}`;
  if (kind === "bar") return `Showing the highest ${plural(rows.length, "value")}`;
  return `Showing the latest ${plural(rows.length, kind === "line" ? "point" : "row")}`;
}

export function ViewContent({ spec, update }: { spec: ViewSpec; update: ViewUpdate | undefined }) {
  if (!update?.rows.length) return <Loading label="Waiting for rows" />;
  const Content = KINDS[spec.kind];
  return (
    <>
      <Content spec={spec} update={update} />
      {update.partial && spec.kind !== "number" && <footer class="muted small">{selectionText(spec, update)}</footer>}
    </>
  );
}

export function Views({ detail }: { detail: TopologyDetail }) {
  const { updates, connection } = useViews(detail);
  if (detail.views.length === 0) {
    return (
      <div class="card">
        <Empty icon="chart" title="This topology has no views">
          A view shows a stream as a line chart, bar chart, table or number. Add one to the pipeline file:
          <Snippet text={EXAMPLE} />
        </Empty>
      </div>
    );
  }
  const ofKind = (isNumber: boolean) =>
    detail.views
      .filter((spec) => (spec.kind === "number") === isNumber)
      .map((spec) => {
        const update = updates.get(spec.name);
        const status = (
          <>
            {update?.updated_ms && (
              <span class="muted small">
                <Ago at={update.updated_ms} now={detail.at_ms} />
              </span>
            )}
            {detail.summary.state !== "finished" && <LiveBadge connection={connection} />}
            {!isNumber && !!update?.rows.length && (
              <IconButton
                icon="download"
                label="Save as CSV"
                onClick={() => saveCsv(spec.name, update.columns, update.rows)}
              />
            )}
          </>
        );
        return (
          <Card key={spec.name} title={spec.title} tools={status} class={`view-${spec.kind}`}>
            <ViewContent spec={spec} update={update} />
          </Card>
        );
      });
  return (
    <>
      {!connection.failure?.retry && <FailureNotice failure={connection.failure} />}
      <div class="tiles">{ofKind(true)}</div>
      <div class="charts">{ofKind(false)}</div>
      {detail.graph.nodes.length <= SMALL_GRAPH && <TopologyGraph detail={detail} />}
    </>
  );
}
