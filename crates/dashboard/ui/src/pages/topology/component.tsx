// The details of one component.

import type { ComponentChildren } from "preact";
import { useDefinition } from "../../api/hooks";
import type { ComponentMetrics, GraphNode, Percentiles, TopologyDetail } from "../../api/types";
import { Facts } from "../../components/layout";
import { Message, Notice } from "../../components/notice";
import { Badge, LiveBadge } from "../../components/status";
import { type Column, numberColumn, Table } from "../../components/table";
import { bytes, clock, dateTime, millis, NONE, nanos, number, percent, plural, rate, sentence } from "../../format";
import { ownerOf, stagesOf } from "../../graph/fold";
import { roleOf, throughput } from "../../graph/shapes";
import { topologyHref } from "../../router";
import { useIsLocal } from "../../shell/session";
import { SectionDetails } from "./definition";
import { ErrorTable } from "./errors";
import { Selection } from "./selection";
import { TaskShares } from "./tasks";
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

/** The counters and gauges that have a fact of their own. */
const BUILT_IN =
  /^(state_(keys|memory_bytes|disk_bytes|reads|disk_reads|uploaded_bytes|download_bytes)|rejected|skipped|late)$/;

/** Describes the state of one or more stages, or returns nothing if they do not use the state store. */
function stateFacts(stages: ComponentMetrics[]): Fact[] {
  if (stages.every((it) => it.gauges.state_keys === undefined)) return [];
  const sum = (name: string) => stages.reduce((total, it) => total + (it.gauges[name] ?? it.counters[name] ?? 0), 0);
  return [
    ["Keys", number(sum("state_keys"))],
    ["In memory", bytes(sum("state_memory_bytes"))],
    ["On disk", bytes(sum("state_disk_bytes"))],
    ["Cache hit rate", percent(1 - sum("state_disk_reads") / sum("state_reads"))],
    ["Uploaded", bytes(sum("state_uploaded_bytes"))],
    ...(sum("state_download_bytes") > 0
      ? [["Still to download", bytes(sum("state_download_bytes"))] satisfies Fact]
      : []),
  ];
}

function Stages({ topology, stages }: { topology: string; stages: ComponentMetrics[] }) {
  const columns: Column<ComponentMetrics>[] = [
    { title: "Stage", cell: ({ component }) => <a href={topologyHref(topology, "", { component })}>{component}</a> },
    numberColumn("Throughput", throughput, rate),
    numberColumn("Emitted", (it) => it.emitted_per_s, rate),
    numberColumn("Capacity", (it) => it.busy, percent),
    numberColumn("Rejected", (it) => it.rejected),
    numberColumn("Late", (it) => it.late),
  ];
  return <Table label="Stages" columns={columns} rows={stages} />;
}

function Problems({ metrics }: { metrics: ComponentMetrics }) {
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
    </>
  );
}

function Measurements({ metrics, state }: { metrics: ComponentMetrics; state: Fact[] }) {
  const latencies: [string, Percentiles][] = metrics.is_spout
    ? [["Complete: from emit to ack", metrics.complete_ns]]
    : [
        ["Execute: in the bolt's code", metrics.execute_ns],
        ["Process: from receipt to ack", metrics.process_ns],
      ];
  const own = [...Object.entries(metrics.counters), ...Object.entries(metrics.gauges)].filter(
    ([name]) => !BUILT_IN.test(name),
  );
  return (
    <>
      <h3 class="facts-title">Metrics</h3>
      <Facts facts={factsOf(metrics)} />
      <Table label="Latency" columns={LATENCY_COLUMNS} rows={latencies} />
      {state.length > 0 && (
        <>
          <h3 class="facts-title">State</h3>
          <Facts facts={state} />
        </>
      )}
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
  const sections = useDefinition(detail).value?.sections;
  if (node.view) return <ViewPanel detail={detail} view={node.view} />;
  const { name } = detail.summary;
  const { component } = node;
  const metrics = detail.metrics?.components.find((it) => it.component === component);
  const section = sections?.find((it) => it.name === component);
  const ids = ownerOf(detail.graph, component) === component ? stagesOf(detail.graph, component) : [node];
  const isOwn = (it: { component: string }) => ids.some((stage) => stage.component === it.component);
  const [stages, errors] = [detail.metrics?.components.filter(isOwn) ?? [], detail.errors.filter(isOwn)];
  const fields = node.streams.find((it) => it.name === "default")?.fields ?? [];
  const note = (
    <>
      <Badge>{sentence(roleOf(node))}</Badge>
      {section?.type && <Badge tone="accent">{section.type}</Badge>}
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
      {stages.map((it) => (
        <Problems key={it.component} metrics={it} />
      ))}
      {section && <SectionDetails section={section} />}
      {!section && fields.length > 0 && <p class="card-body muted">Fields: {fields.join(", ")}</p>}
      <TaskShares detail={detail} component={component} />
      {stages.length > 1 && <Stages topology={name} stages={stages} />}
      {metrics ? (
        <Measurements metrics={metrics} state={stateFacts(stages)} />
      ) : (
        <p class="empty">This component reports no metrics yet.</p>
      )}
      {errors.length > 0 && <ErrorTable detail={detail} errors={errors} />}
    </Selection>
  );
}
