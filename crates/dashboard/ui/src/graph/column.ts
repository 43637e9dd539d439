// Positions a topology in one column, for narrow screens. Edges that skip a node run in tracks on the left.

import type { ShownEdge, ShownGraph, ShownNode } from "./fold";
import { LABEL, type Layout, NODE } from "./layout";

const NODE_WIDTH = 190;
const MARGIN = 20;
const TRACK = 10;
const RADIUS = 6;
/** The space between two nodes, without and with a straight edge between them. */
const GAP = 36;
const EDGE_GAP = 68;
const LABEL_STEP = LABEL.height + 4;

/** Gives each component the lowest track that is free in all the rows that its edges pass. */
function tracksOf(edges: ShownEdge[], row: (component: string) => number): Map<string, number> {
  const spans = [...new Set(edges.map((it) => it.from))].map((from) => {
    const rows = [row(from) + 0.5, ...edges.filter((it) => it.from === from).map((it) => row(it.to))];
    return { from, first: Math.min(...rows), last: Math.max(...rows) };
  });
  const [tracks, ends] = [new Map<string, number>(), [] as number[]];
  for (const { from, first, last } of spans.sort((a, b) => a.first - b.first)) {
    const free = [...ends, -1].findIndex((end) => end < first);
    ends[free] = last;
    tracks.set(from, free);
  }
  return tracks;
}

/** Orders the nodes so that each follows its inputs, directly if possible. A cycle keeps its declared order. */
function ordered({ nodes, edges }: ShownGraph): ShownNode[] {
  const left = new Map(nodes.map((node) => [node.component, node]));
  const result: ShownNode[] = [];
  const isReady = (name: string) => edges.every(({ from, to }) => to !== name || !left.has(from));
  const visit = (name: string) => {
    const node = left.get(name);
    if (!node) return;
    left.delete(name);
    result.push(node);
    for (const { from, to } of edges) if (from === name && isReady(to)) visit(to);
  };
  for (const { component } of nodes) if (isReady(component)) visit(component);
  for (const { component } of nodes) visit(component);
  return result;
}

export function layOutColumn(graph: ShownGraph): Layout {
  const nodes = ordered(graph);
  const rows = new Map(nodes.map(({ component }, index) => [component, index]));
  const row = (component: string) => rows.get(component) ?? -1;
  const edges = graph.edges.filter(({ from, to }) => rows.has(from) && rows.has(to));
  const straight = nodes.map((_, index) => edges.find((it) => row(it.to) === index && row(it.from) === index - 1));
  const routed = edges.filter((edge) => !straight.includes(edge));
  const tracks = tracksOf(routed, row);
  const gutter = routed.length > 0 ? (Math.max(...tracks.values()) + 1) * TRACK + LABEL.width + 26 : 0;
  const left = MARGIN / 2 + gutter;
  const x = left + NODE_WIDTH / 2;

  const inputs = nodes.map(({ component }) => routed.filter((it) => it.to === component));
  let bottom = MARGIN - GAP;
  const placed = nodes.map((node, index) => {
    const height = Math.max(NODE.height, (inputs[index]?.length ?? 0) * LABEL_STEP);
    bottom += (straight[index] ? EDGE_GAP : GAP) + height;
    return { node, x, y: bottom - height / 2 };
  });

  const place = (edge: ShownEdge) => {
    const [start, end] = [(placed[row(edge.from)]?.y ?? 0) + NODE.height / 2, placed[row(edge.to)]?.y ?? 0];
    if (straight.includes(edge)) {
      const top = end - NODE.height / 2;
      return { edge, x, y: (start + top) / 2 + 2, path: `M${x},${start}V${top}` };
    }
    const siblings = inputs[row(edge.to)] ?? [];
    const y = end + (siblings.indexOf(edge) - (siblings.length - 1) / 2) * LABEL_STEP;
    const [track, turn] = [MARGIN / 2 + (tracks.get(edge.from) ?? 0) * TRACK, start + 14];
    const bend = y > turn ? RADIUS : -RADIUS;
    const entry = Math.min(Math.max(y, end - NODE.height / 2 + 8), end + NODE.height / 2 - 8);
    const path =
      `M${left + 20},${start}V${turn - RADIUS}q0,${RADIUS} ${-RADIUS},${RADIUS}H${track + RADIUS}` +
      `q${-RADIUS},0 ${-RADIUS},${bend}V${y - bend}q0,${bend} ${RADIUS},${bend}H${left - 16}L${left},${entry}`;
    return { edge, x: left - 18 - LABEL.width / 2, y, path };
  };
  const size = { width: left + NODE_WIDTH + MARGIN / 2, height: bottom + MARGIN, nodeWidth: NODE_WIDTH };
  return { ...size, nodes: placed, edges: edges.map(place) };
}
