// Advice on parallelism, the autoscaler's decisions, and the executors over time.

import { ActionButton } from "../../actions/provider";
import { usePoll } from "../../api/hooks";
import { apiUrl } from "../../api/http";
import type { History, Scaling, ScalingAdvice, ScalingDecision, TopologyDetail } from "../../api/types";
import { Chart } from "../../components/chart";
import { Card, Empty } from "../../components/layout";
import { Message, Notice } from "../../components/notice";
import { Badge, Meter } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { dateTime, NONE, number, plural, sentence } from "../../format";
import { ComponentSelect } from "./history";

const POLL_MS = 2500;

const DECISION_COLUMNS: Column<ScalingDecision>[] = [
  { title: "Time", cell: (it) => dateTime(Date.parse(it.at)) },
  { title: "Decision", cell: (it) => <Badge tone="accent">{sentence(it.kind)}</Badge> },
  {
    title: "Executors",
    kind: "text",
    cell: (it) => it.changes.map(({ component, from, to }) => `${component}: ${from} → ${to}`).join(", ") || NONE,
  },
  { title: "Reason", kind: "text", cell: (it) => <Message text={sentence(it.reason)} /> },
];

function Advice({ detail, advice }: { detail: TopologyDetail; advice: ScalingAdvice }) {
  const { components, executors, recommended, utilization, arithmetic, limit_text } = advice;
  const parallelism = Object.fromEntries(components.map((component) => [component, recommended]));
  const action = { action: "rebalance", topology: detail.summary.name, parallelism } as const;
  return (
    <li>
      <div class="row">
        <span class="strong">{components.join(" + ")}</span>
        {recommended === executors ? (
          <Badge>Keep {plural(executors, "executor")}</Badge>
        ) : (
          <Badge tone="accent">
            Change from {executors} to {plural(recommended, "executor")}
          </Badge>
        )}
        {recommended !== executors && <ActionButton action={action} icon="balance" nodes={detail.graph.nodes} />}
        <Meter share={utilization} tone={utilization > 1 ? "red" : "accent"} />
      </div>
      <p class="muted">{sentence(arithmetic)}</p>
      {limit_text && <Notice tone="amber" title={<Message text={sentence(limit_text)} />} />}
    </li>
  );
}

function modeText({ ranges, paused }: Scaling): string {
  if (ranges.length === 0) return "Autoscaling is off";
  const bounds = ranges.map(({ component, min, max }) => `${component} from ${min} to ${max}`).join(", ");
  return `Autoscaling is ${paused ? "paused" : "on"}: ${bounds}`;
}

function Executors({ detail, component }: { detail: TopologyDetail; component: string }) {
  const { value } = usePoll<History>(apiUrl(["topologies", detail.summary.name, "history"], { component }), POLL_MS);
  const series = [{ label: "Executors", values: value?.executors ?? [], color: "--series-4" }];
  return (
    <Card title="Executors over time" tools={<ComponentSelect detail={detail} value={component} />}>
      <Chart label="Executors" x={value?.at_ms ?? []} time series={series} format={number} stepped />
    </Card>
  );
}

export function ScalingTab({ detail, query }: { detail: TopologyDetail; query: URLSearchParams }) {
  const { scaling } = detail;
  return (
    <>
      {!!scaling?.imbalance && (
        <Notice tone="amber" title={sentence(scaling.imbalance)}>
          Rebalance the topology evenly to move load there.
        </Notice>
      )}
      <Card title="Recommended parallelism" note={scaling && modeText(scaling)}>
        {scaling?.advice.length ? (
          <ul class="entries">
            {scaling.advice.map((advice) => (
              <Advice key={advice.components[0]} detail={detail} advice={advice} />
            ))}
          </ul>
        ) : (
          <Empty icon="info" title="No advice for this topology now">
            <Message text={sentence(scaling?.waiting ?? "")} />
          </Empty>
        )}
      </Card>
      <Executors detail={detail} component={query.get("component") ?? ""} />
      {!!scaling?.decisions.length && (
        <Card title="Decisions">
          <Table label="Decisions" columns={DECISION_COLUMNS} rows={scaling.decisions.toReversed()} />
        </Card>
      )}
    </>
  );
}
