// The nodes and edges of the graph. Each is a link, so it has a URL and works with the keyboard.

import type { ComponentMetrics, EdgeMetrics } from "../api/types";
import { Icon } from "../components/icon";
import { percent, rate } from "../format";
import { LABEL, type Layout, NODE } from "./layout";

/** A component or an edge whose senders are blocked for this share of their time is marked as back-pressured. */
const BLOCKED = 0.1;
/** A queue that is this full is marked as the cause of back-pressure. */
const FULL = 0.8;
const NAME_LENGTH = 13;
const PADDING = 10;

export interface Mark {
  text: string;
  tone: "red" | "amber";
}

/** Returns the most important condition of a component, if it has one. */
export function markOf(metrics: ComponentMetrics | undefined, bottleneck: boolean): Mark | null {
  if (metrics?.problem) return { text: "Failing", tone: "red" };
  const issue = metrics?.issues[0];
  if (issue) return { text: "Has an issue", tone: issue.health === "red" ? "red" : "amber" };
  if (bottleneck) return { text: "Bottleneck", tone: "red" };
  return metrics && metrics.blocked >= BLOCKED ? { text: "Back-pressure", tone: "amber" } : null;
}

/** Returns the rows per second that a spout emits or a bolt executes. */
export function throughput(metrics: ComponentMetrics | undefined): number | undefined {
  return metrics?.is_spout ? metrics.emitted_per_s : metrics?.executed_per_s;
}

interface ShapeProps<Place, Metrics> {
  place: Place;
  metrics: Metrics | undefined;
  href: string;
  selected: boolean;
}

export function NodeShape(props: ShapeProps<Layout["nodes"][number], ComponentMetrics> & { bottleneck: boolean }) {
  const { place, metrics, href, selected } = props;
  const { component, is_spout, view, executors } = place.node;
  const mark = markOf(metrics, props.bottleneck);
  const name = view ?? component;
  const [inner, right] = [NODE.width - 2 * PADDING, NODE.width - PADDING];
  const busy = Math.min(metrics?.busy ?? 0, 1);
  const blocked = Math.min(metrics?.blocked ?? 0, 1 - busy);
  const summary = `${component}: ${rate(throughput(metrics))}, ${percent(metrics?.busy)} busy`;
  return (
    <a class={`node tone-${mark?.tone ?? "accent"}`} href={href} aria-current={selected || undefined}>
      <title>{mark ? `${summary}, ${mark.text}` : summary}</title>
      <g transform={`translate(${place.x - NODE.width / 2} ${place.y - NODE.height / 2})`}>
        <rect class="box" width={NODE.width} height={NODE.height} rx="10" />
        <Icon name={view ? "chart" : is_spout ? "source" : "bolt"} x={PADDING - 1} y={11} />
        <text class="name" x={PADDING + 20} y="24">
          {name.length > NAME_LENGTH ? `${name.slice(0, NAME_LENGTH - 1)}…` : name}
        </text>
        <text class="rate" x={PADDING} y="52">
          {rate(throughput(metrics))}
        </text>
        <text class="detail" x={right} y="52">
          {executors > 1 && `×${executors} · `}
          {percent(metrics?.busy)}
        </text>
        <rect class="track" x={PADDING} y="63" width={inner} height="4" rx="2" />
        <rect class="busy" x={PADDING} y="63" width={inner * busy} height="4" rx="2" />
        <rect class="blocked" x={PADDING + inner * busy} y="63" width={inner * blocked} height="4" rx="2" />
        {mark && (
          <g class="mark" transform={`translate(${NODE.width / 2} 0)`}>
            <rect x="-48" y="-10" width="96" height="18" rx="9" />
            <text y="3">{mark.text}</text>
          </g>
        )}
      </g>
    </a>
  );
}

export function EdgeShape({ place, metrics, href, selected }: ShapeProps<Layout["edges"][number], EdgeMetrics>) {
  const { from, to, stream, grouping } = place.edge;
  const queue = metrics?.queue;
  const full = queue && (queue.senders_waiting >= BLOCKED || (queue.bound > 0 && queue.rows >= FULL * queue.bound));
  const state = full ? "full" : metrics?.rows_per_s ? "flowing" : "idle";
  const details = [rate(metrics?.rows_per_s), `stream ${stream}`, grouping, ...(full ? ["queue full"] : [])];
  return (
    <a class={`edge ${state}`} href={href} aria-current={selected || undefined}>
      <title>{`Tap ${from} → ${to}: ${details.join(", ")}`}</title>
      <path class="hit" d={place.path} />
      <path class="wire" d={place.path} />
      <g transform={`translate(${place.x} ${place.y})`}>
        <rect x={-LABEL.width / 2} y={-LABEL.height / 2} width={LABEL.width} height={LABEL.height} rx="12" />
        <text y="4">{rate(metrics?.rows_per_s)}</text>
      </g>
    </a>
  );
}
