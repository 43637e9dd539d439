// Positions a topology's components and edges.

import { type EdgeLabel, type GraphLabel, Graph as LayoutGraph, layout, type NodeLabel } from "@dagrejs/dagre";
import type { Graph, GraphEdge, GraphNode } from "../api/types";

export const NODE = { width: 140, height: 80 };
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
  nodes: (Point & { node: GraphNode })[];
  edges: (Point & { edge: GraphEdge; path: string })[];
}

export function edgeKey({ from, stream, to }: Omit<GraphEdge, "grouping">): string {
  return JSON.stringify([from, stream, to]);
}

/** Connects points with curves that leave and arrive along the direction of flow. */
function curve(points: Point[], vertical: boolean): string {
  const segment = (to: Point, from: Point) => {
    const [x, y] = [(from.x + to.x) / 2, (from.y + to.y) / 2];
    const controls = vertical ? [from.x, y, to.x, y] : [x, from.y, x, to.y];
    return `C${controls} ${to.x},${to.y}`;
  };
  return points
    .map((point, index) => (index === 0 ? `M${point.x},${point.y}` : segment(point, points[index - 1] ?? point)))
    .join("");
}

/** Returns an edge's points. Forward edges attach to the middle of a side; edges of a cycle keep dagre's ends. */
function route(label: EdgeLabel, from: Point, to: Point, vertical: boolean): Point[] {
  const [dx, dy] = vertical ? [0, NODE.height / 2] : [NODE.width / 2, 0];
  const points = label.points ?? [];
  if (vertical ? to.y <= from.y : to.x <= from.x) return points;
  // The edge runs straight through its label.
  const [lx, ly] = vertical ? [0, LABEL.height / 2] : [LABEL.width / 2, 0];
  const inner = points.slice(1, -1).flatMap(({ x, y }) =>
    x === label.x && y === label.y
      ? [
          { x: x - lx, y: y - ly },
          { x: x + lx, y: y + ly },
        ]
      : [{ x, y }],
  );
  return [{ x: from.x + dx, y: from.y + dy }, ...inner, { x: to.x - dx, y: to.y - dy }];
}

function centre({ x = 0, y = 0 }: Partial<Point>): Point {
  return { x, y };
}

export function layOut({ nodes, edges }: Graph, vertical: boolean): Layout {
  const graph = new LayoutGraph<GraphLabel, NodeLabel, EdgeLabel>({ multigraph: true });
  graph.setGraph({
    rankdir: vertical ? "TB" : "LR",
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
    const size = vertical ? { ...LABEL, height: LABEL.height + room } : { ...LABEL, width: LABEL.width + room };
    graph.setEdge(id(from), id(to), { ...size, labelpos: "c" }, `e${index}`);
  }
  // Without joins, dagre's initial depth-first order already has no crossings.
  layout(graph, { disableOptimalOrderHeuristic: new Set(drawn.map((it) => it.to)).size === drawn.length });

  const position = (component: string) => centre(graph.node(id(component)));
  return {
    width: graph.graph().width ?? 0,
    height: graph.graph().height ?? 0,
    nodes: nodes.map((node) => ({ node, ...position(node.component) })),
    edges: drawn.map((edge, index) => {
      const label = graph.edge(id(edge.from), id(edge.to), `e${index}`);
      const points = route(label, position(edge.from), position(edge.to), vertical);
      return { edge, path: curve(points, vertical), ...centre(label) };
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
