// Positions a topology's components and edges from left to right.

import { type EdgeLabel, type GraphLabel, Graph as LayoutGraph, layout, type NodeLabel } from "@dagrejs/dagre";
import type { GraphEdge } from "../api/types";
import type { ShownEdge, ShownGraph, ShownNode } from "./fold";

export const NODE = { width: 148, height: 84 };
export const LABEL = { width: 56, height: 24 };

/** The extra length of an edge that must bend because it shares a component's side with others. */
const BEND = 44;

interface Point {
  x: number;
  y: number;
}

/** The positions are those of a node's centre and of an edge's label. */
export interface Layout {
  width: number;
  height: number;
  nodeWidth: number;
  nodes: (Point & { node: ShownNode })[];
  edges: (Point & { edge: ShownEdge; path: string })[];
}

export function edgeKey({ from, stream, to }: Omit<GraphEdge, "grouping">): string {
  return JSON.stringify([from, stream, to]);
}

/** Connects points with curves that leave and arrive along the direction of flow. */
function curve(points: Point[]): string {
  const segment = (to: Point, from: Point) => {
    const x = (from.x + to.x) / 2;
    return `C${x},${from.y} ${x},${to.y} ${to.x},${to.y}`;
  };
  return points
    .map((point, index) => (index === 0 ? `M${point.x},${point.y}` : segment(point, points[index - 1] ?? point)))
    .join("");
}

/** Returns an edge's points. Forward edges attach to the middle of a side; edges of a cycle keep dagre's ends. */
function route(label: EdgeLabel, from: Point, to: Point): Point[] {
  const points = label.points ?? [];
  if (to.x <= from.x) return points;
  // The edge runs straight through its label.
  const through = ({ x, y }: Point) => [-1, 1].map((side) => ({ x: x + (side * LABEL.width) / 2, y }));
  const inner = points.slice(1, -1).flatMap((it) => (it.x === label.x && it.y === label.y ? through(it) : [it]));
  return [{ x: from.x + NODE.width / 2, y: from.y }, ...inner, { x: to.x - NODE.width / 2, y: to.y }];
}

function centre({ x = 0, y = 0 }: Partial<Point>): Point {
  return { x, y };
}

export function layOut({ nodes, edges }: ShownGraph): Layout {
  const graph = new LayoutGraph<GraphLabel, NodeLabel, EdgeLabel>({ multigraph: true });
  graph.setGraph({
    rankdir: "LR",
    // The default ranker gives slightly shorter edges, but is slow on large graphs.
    ranker: nodes.length > 50 ? "tight-tree" : "network-simplex",
    nodesep: 28,
    edgesep: 12,
    ranksep: 32,
    marginx: 16,
    marginy: 28,
  });
  // dagre keeps ids as keys of plain objects, where a name such as `constructor` is not safe.
  const ids = new Map(nodes.map(({ component }, index) => [component, `n${index}`]));
  const id = (component: string) => ids.get(component) ?? "";
  const drawn = edges.filter(({ from, to }) => ids.has(from) && ids.has(to));
  for (const { component } of nodes) graph.setNode(id(component), { ...NODE });
  for (const [index, { from, to }] of drawn.entries()) {
    const room = drawn.some((it, other) => other !== index && (it.from === from || it.to === to)) ? BEND : 0;
    graph.setEdge(id(from), id(to), { ...LABEL, width: LABEL.width + room, labelpos: "c" }, `e${index}`);
  }
  // Without joins, dagre's initial depth-first order already has no crossings.
  layout(graph, { disableOptimalOrderHeuristic: new Set(drawn.map((it) => it.to)).size === drawn.length });

  const position = (component: string) => centre(graph.node(id(component)));
  return {
    width: graph.graph().width ?? 0,
    height: graph.graph().height ?? 0,
    nodeWidth: NODE.width,
    nodes: nodes.map((node) => ({ node, ...position(node.component) })),
    edges: drawn.map((edge, index) => {
      const label = graph.edge(id(edge.from), id(edge.to), `e${index}`);
      const points = route(label, position(edge.from), position(edge.to));
      return { edge, path: curve(points), ...centre(label) };
    }),
  };
}

/** Returns the shapes that a viewport of the given size can show while it also shows `point`. */
export function partNear(whole: Layout, point: Point, width: number, height: number): Layout {
  const isNear = ({ x, y }: Point) =>
    Math.abs(x - point.x) < width + NODE.width && Math.abs(y - point.y) < height + NODE.height;
  const nodes = whole.nodes.filter(isNear);
  const names = new Set(nodes.map((it) => it.node.component));
  const edges = whole.edges.filter((it) => isNear(it) || names.has(it.edge.from) || names.has(it.edge.to));
  return { ...whole, nodes, edges };
}
