// The Graph tab: totals, the live graph, the selected component or edge, and all components.

import type { ComponentMetrics, Guarantee, TopologyDetail } from "../../api/types";
import { Card, Empty, Stat, useDrawn } from "../../components/layout";
import { Message } from "../../components/notice";
import { Badge, Meter } from "../../components/status";
import { type Column, numberColumn, Table } from "../../components/table";
import { compact, nanos, percent, plural, rate, sentence } from "../../format";
import { TopologyGraph } from "../../graph/graph";
import { edgeKey } from "../../graph/layout";
import { markOf, throughput } from "../../graph/shapes";
import { topologyHref } from "../../router";
import { CheckpointsCard } from "./checkpoints";
import { ComponentPanel, latencyOf, watermarkText } from "./component";
import { Tap } from "./tap";
import { sharesOf } from "./tasks";

/** The number of components that the table has in its first frame. */
const FIRST_ROWS = 10;

/** Folds the values that are known, or returns null if there are none. */
function fold(values: (number | null)[], combine: (a: number, b: number) => number): number | null {
  const known = values.filter((value) => value !== null);
  return known.length > 0 ? known.reduce((a, b) => combine(a, b)) : null;
}

function Totals({ detail }: { detail: TopologyDetail }) {
  const all = detail.metrics?.components ?? [];
  const spouts = all.filter((it) => it.is_spout);
  const sum = (of: ComponentMetrics[], value: (it: ComponentMetrics) => number | null) =>
    fold(of.map(value), (a, b) => a + b);
  const latency = (percentile: "p50" | "p99") =>
    nanos(
      fold(
        spouts.map((it) => it.complete_ns[percentile]),
        Math.max,
      ),
    );
  const failed = sum(spouts, (it) => it.failed_per_s);
  const lag = sum(all, (it) => it.lag);
  const busiest = all.toSorted((a, b) => b.busy - a.busy)[0];
  return (
    <dl class="stats">
      <Stat
        label="Throughput"
        value={rate(sum(spouts, (it) => it.emitted_per_s))}
        note={
          spouts.every((it) => it.lag === null)
            ? `${compact(sum(spouts, (it) => it.pending))} pending`
            : `Lag: ${compact(lag)}`
        }
      />
      <Stat label="Latency p99" value={latency("p99")} note={`p50: ${latency("p50")}`} />
      <Stat
        label="Failed"
        value={rate(failed)}
        bad={!!failed}
        note={`${compact(sum(all, (it) => it.rejected))} rejected, ${compact(sum(all, (it) => it.late))} late in total`}
      />
      <Stat
        label="Highest capacity"
        value={percent(busiest?.busy)}
        bad={detail.bottleneck !== null}
        note={detail.bottleneck ? `Bottleneck: ${detail.bottleneck}` : busiest?.component}
      />
    </dl>
  );
}

const GUARANTEE_COLUMNS: Column<Guarantee>[] = [
  { title: "Sink", cell: (it) => it.sink },
  { title: "Guarantee", cell: (it) => sentence(it.level) },
  { title: "Reason", cell: (it) => <Message text={sentence(it.reasons.join("; "))} />, kind: "text" },
];

function columns(detail: TopologyDetail): Column<ComponentMetrics>[] {
  const { summary, bottleneck } = detail;
  const name = (it: ComponentMetrics) => {
    const mark = markOf(it, it.component === bottleneck);
    return (
      <span class="badges">
        <a class="strong" href={topologyHref(summary.name, "", { component: it.component })}>
          {it.component}
        </a>
        {mark && <Badge tone={mark.tone}>{mark.text}</Badge>}
      </span>
    );
  };
  const latency = "Complete latency of a spout, execute latency of a bolt";
  return [
    { title: "Component", cell: name, sort: (it) => it.component },
    numberColumn("Tasks", (it) => it.tasks),
    numberColumn(
      "Top task",
      (it) => sharesOf(detail, it.component)?.highest,
      percent,
      "The busiest task's share of the rows",
    ),
    numberColumn("Throughput", throughput, rate, "Rows that a spout emits or a bolt executes"),
    numberColumn(
      "Capacity",
      (it) => it.busy,
      (busy) => <Meter share={busy ?? 0} />,
      "Share of time in the component's code",
    ),
    numberColumn("Blocked", (it) => it.blocked, percent, "Share of time waiting for downstream components"),
    numberColumn("p50", (it) => latencyOf(it).p50, nanos, latency),
    numberColumn("p99", (it) => latencyOf(it).p99, nanos, latency),
    numberColumn("Lag", (it) => it.lag, compact, "Input that is unread, or read but not yet committed"),
    { title: "Watermark", cell: watermarkText, kind: "number" },
    numberColumn("Errors", (it) => it.errors, compact),
    numberColumn("Rejected", (it) => it.rejected, compact),
    numberColumn("Late", (it) => it.late, compact),
  ];
}

export function Summary({ detail, query }: { detail: TopologyDetail; query: URLSearchParams }) {
  const { nodes, edges } = detail.graph;
  const drawn = useDrawn();
  const node = nodes.find((it) => it.component === query.get("component"));
  const edge = edges.find((it) => (["from", "stream", "to"] as const).every((key) => it[key] === query.get(key)));
  return (
    <>
      <Totals detail={detail} />
      <TopologyGraph detail={detail} component={node?.component} edge={edge} />
      {node && <ComponentPanel key={node.component} detail={detail} node={node} />}
      {edge && <Tap key={edgeKey(edge)} detail={detail} edge={edge} />}
      {detail.checkpoints && <CheckpointsCard checkpoints={detail.checkpoints} />}
      {detail.guarantees.length > 0 && (
        <Card title="Guarantees" note="After a crash">
          <Table label="Sinks" columns={GUARANTEE_COLUMNS} rows={detail.guarantees} rowKey={(it) => it.sink} />
        </Card>
      )}
      <Card title="Components" class="deferred" note={plural(nodes.length, "component")}>
        {detail.metrics ? (
          <Table
            label="Components"
            columns={columns(detail)}
            rows={drawn ? detail.metrics.components : detail.metrics.components.slice(0, FIRST_ROWS)}
            rowKey={(it) => it.component}
          />
        ) : (
          <Empty icon="chart" title="No metrics yet">
            Metrics appear when a slot of this topology is running.
          </Empty>
        )}
      </Card>
    </>
  );
}
