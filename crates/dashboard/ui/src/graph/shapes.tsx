// The nodes and edges of the graph. Each is a link, so it has a URL and works with the keyboard.

import type { ComponentMetrics, EdgeMetrics, GraphNode } from "../api/types";
import { Icon } from "../components/icon";
import { percent, rate } from "../format";
import { LABEL, type Layout, NODE } from "./layout";

/** A component or an edge whose senders are blocked for this share of their time is marked as back-pressured. */
const BLOCKED = 0.1;
/** A queue that is this full is marked as the cause of back-pressure. */
const FULL = 0.8;
/** The average width of a letter in a name. */
const LETTER_WIDTH = 7.5;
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

export function roleOf({ view, is_spout, is_sink }: GraphNode): "view" | "source" | "sink" | "bolt" {
  if (view) return "view";
  return is_spout ? "source" : is_sink ? "sink" : "bolt";
}

interface NodeProps extends ShapeProps<Layout["nodes"][number], ComponentMetrics> {
  width: number;
  bottleneck: boolean;
  /** The connector or operator, if the viewer may see it. */
  type: string | null | undefined;
}

function cut(text: string, width: number): string {
  const length = Math.floor(width / LETTER_WIDTH);
  return text.length > length ? `${text.slice(0, length - 1)}…` : text;
}

export function NodeShape({ place, metrics, href, selected, width, bottleneck, type }: NodeProps) {
  const { component, owner, executors } = place.node;
  const mark = markOf(metrics, bottleneck);
  const role = roleOf(place.node);
  const isStage = component !== owner;
  const [inner, right] = [width - 2 * PADDING, width - PADDING];
  const busy = Math.min(metrics?.busy ?? 0, 1);
  const blocked = Math.min(metrics?.blocked ?? 0, 1 - busy);
  const summary = `${component}: ${rate(throughput(metrics))}, ${percent(metrics?.busy)} busy`;
  const kind = isStage ? `stage of ${owner}` : type ? `${type} ${role}` : role;
  return (
    <a
      class={`node tone-${mark?.tone ?? "accent"} ${isStage ? "stage" : ""}`}
      href={href}
      aria-current={selected || undefined}
    >
      <title>{mark ? `${summary}, ${mark.text}` : summary}</title>
      <g transform={`translate(${place.x - width / 2} ${place.y - NODE.height / 2})`}>
        <rect class="box" width={width} height={NODE.height} rx="10" />
        <Icon name={role === "view" ? "chart" : role} x={PADDING - 1} y={15} />
        <text class="name" x={PADDING + 22} y="22">
          {cut(isStage ? component.slice(owner.length + 1) : component, inner - 22)}
        </text>
        <text class="kind" x={PADDING + 22} y="36">
          {cut(kind, (inner - 22) * 1.25)}
        </text>
        <text class="rate" x={PADDING} y="58">
          {rate(throughput(metrics))}
        </text>
        <text class="detail" x={right} y="58">
          {executors > 1 && `×${executors} · `}
          {percent(metrics?.busy)}
        </text>
        <rect class="track" x={PADDING} y="66" width={inner} height="4" rx="2" />
        <rect class="busy" x={PADDING} y="66" width={inner * busy} height="4" rx="2" />
        <rect class="blocked" x={PADDING + inner * busy} y="66" width={inner * blocked} height="4" rx="2" />
        {mark && (
          <g class="mark" transform={`translate(${width / 2} 0)`}>
            <rect x="-48" y="-10" width="96" height="18" rx="9" />
            <text y="3">{mark.text}</text>
          </g>
        )}
      </g>
    </a>
  );
}

/** The button on a node's lower edge that opens or folds its stages. */
export function FoldButton(props: { place: Layout["nodes"][number]; width: number; onToggle: () => void }) {
  const { place, width, onToggle } = props;
  const { owner, stages, folded } = place.node;
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key !== "Enter" && event.key !== " ") return;
    event.preventDefault();
    onToggle();
  };
  return (
    // biome-ignore lint/a11y/useSemanticElements: SVG has no button element
    <g
      class="fold"
      role="button"
      tabindex={0}
      aria-label={`${stages} stages of ${owner}`}
      aria-expanded={!folded}
      transform={`translate(${place.x + width / 2 - 44} ${place.y + NODE.height / 2 + 1})`}
      onClick={onToggle}
      onKeyDown={onKeyDown}
    >
      <rect x="-37" y="-10" width="74" height="20" rx="10" />
      <text y="4">{`${folded ? "+" : "−"} ${stages} stages`}</text>
    </g>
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
