// The details of one component.

import type { ComponentChildren } from "preact";
import type { ComponentMetrics, GraphNode, Percentiles, TopologyDetail } from "../../api/types";
import { Facts } from "../../components/layout";
import { Message, Notice } from "../../components/notice";
import { Badge, LiveBadge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { clock, dateTime, millis, NONE, nanos, number, percent, plural, rate, sentence } from "../../format";
import { topologyHref } from "../../router";
import { useIsLocal } from "../../shell/session";
import { ErrorTable } from "./errors";
import { Selection } from "./selection";
import { useViews, ViewContent } from "./views";

type Fact = [string, ComponentChildren];

export function latencyOf(metrics: ComponentMetrics): Percentiles {
  return metrics.is_spout ? metrics.complete_ns : metrics.execute_ns;
}

export function watermarkText({ watermark, idle }: ComponentMetrics): string {
  if (watermark === null) return NONE;
  if (watermark === "end") return "End of input";
  const at = new Date(watermark);
  const today = at.toDateString() === new Date().toDateString();
  return `${(today ? clock : dateTime)(at.getTime())}${idle ? " (idle)" : ""}`;
}

const LATENCY_COLUMNS: Column<[string, Percentiles]>[] = [
  { title: "Latency", cell: ([name]) => name },
  ...(["p50", "p99", "p999", "max"] as const).map((key) => ({
    title: key === "p999" ? "p99.9" : key,
    kind: "number" as const,
    cell: ([, percentiles]: [string, Percentiles]) => nanos(percentiles[key]),
  })),
];

function factsOf(metrics: ComponentMetrics): Fact[] {
  const { queue } = metrics;
  const ofSpout: Fact[] = [
    ["Pending", number(metrics.pending)],
    ["Oldest pending", millis(metrics.oldest_pending_ms)],
    ["Unread", number(metrics.unread)],
  ];
  const ofBolt: Fact[] = [
    ["Queue", queue.bound > 0 ? `${number(queue.rows)} of ${number(queue.bound)}` : "None (chained)"],
  ];
  return [
    ...(metrics.is_spout ? [] : [["Executed", rate(metrics.executed_per_s)] satisfies Fact]),
    ["Emitted", rate(metrics.emitted_per_s)],
    ["Acked", rate(metrics.acked_per_s)],
    ["Failed", rate(metrics.failed_per_s)],
    ...(metrics.is_spout ? ofSpout : ofBolt),
    ...(metrics.lag === null ? [] : [["Lag", number(metrics.lag)] satisfies Fact]),
    ["Capacity", percent(metrics.busy)],
    ["Blocked", percent(metrics.blocked)],
    ["Watermark", watermarkText(metrics)],
    ["Late", number(metrics.late)],
    ["Rejected", number(metrics.rejected)],
    ["Skipped", number(metrics.skipped)],
  ];
}

function Measurements({ metrics }: { metrics: ComponentMetrics }) {
  const latencies: [string, Percentiles][] = metrics.is_spout
    ? [["Complete: from emit to ack", metrics.complete_ns]]
    : [
        ["Execute: in the bolt's code", metrics.execute_ns],
        ["Process: from receipt to ack", metrics.process_ns],
      ];
  const own = [...Object.entries(metrics.counters), ...Object.entries(metrics.gauges)];
  return (
    <>
      {metrics.problem && (
        <div class="card-body">
          <Notice tone={metrics.problem.fatal ? "red" : "amber"} title={`Task ${metrics.problem.task} is failing`}>
            {metrics.problem.cause}
          </Notice>
        </div>
      )}
      {metrics.issues.map((issue) => (
        <div key={issue.code} class="card-body">
          <Notice tone={issue.health} title={<Message text={sentence(issue.cause)} />} code={issue.code}>
            <Message text={sentence(issue.next_step)} />
          </Notice>
        </div>
      ))}
      <Facts facts={factsOf(metrics)} />
      <Table label="Latency" columns={LATENCY_COLUMNS} rows={latencies} />
      {own.length > 0 && (
        <>
          <h3 class="facts-title">Counters and gauges</h3>
          <Facts facts={own.map(([name, value]): Fact => [name, number(value)])} />
        </>
      )}
    </>
  );
}

/** A component that feeds a view shows that view. */
function ViewPanel({ detail, view }: { detail: TopologyDetail; view: string }) {
  const { updates, connection } = useViews(detail);
  const spec = detail.views.find((it) => it.name === view);
  if (!spec) return null;
  return (
    <Selection topology={detail.summary.name} title={spec.title} note={<LiveBadge connection={connection} />}>
      <ViewContent spec={spec} update={updates.get(view)} />
    </Selection>
  );
}

export function ComponentPanel({ detail, node }: { detail: TopologyDetail; node: GraphNode }) {
  const local = useIsLocal();
  if (node.view) return <ViewPanel detail={detail} view={node.view} />;
  const { name } = detail.summary;
  const { component } = node;
  const metrics = detail.metrics?.components.find((it) => it.component === component);
  const errors = detail.errors.filter((it) => it.component === component);
  const note = (
    <>
      <Badge>{node.is_spout ? "Spout" : "Bolt"}</Badge>
      {plural(node.executors, "executor")}, {plural(node.tasks, "task")}
    </>
  );
  const links = (
    <>
      <a class="button" href={topologyHref(name, "metrics", { component })}>
        History
      </a>
      {!local && (
        <a class="button" href={topologyHref(name, "logs", { component })}>
          Logs
        </a>
      )}
    </>
  );
  return (
    <Selection topology={name} title={component} note={note} tools={links}>
      {metrics ? <Measurements metrics={metrics} /> : <p class="empty">This component reports no metrics yet.</p>}
      {errors.length > 0 && <ErrorTable detail={detail} errors={errors} />}
    </Selection>
  );
}
