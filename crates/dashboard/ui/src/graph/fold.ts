// Folds the stages of a query, such as `totals.combine`, into the component that the user declared.

import type { ComponentMetrics, Graph, GraphEdge, GraphNode, TopologyDetail } from "../api/types";

export interface ShownNode extends GraphNode {
  /** The declared component that it is, or is a stage of. */
  owner: string;
  /** The number of the owner's stages, including itself. */
  stages: number;
  folded: boolean;
}

/** `from` and `to` name the shown nodes, and `real` is the subscription. */
export type ShownEdge = GraphEdge & { real: GraphEdge };

export interface ShownGraph {
  nodes: ShownNode[];
  edges: ShownEdge[];
}

export function ownerOf({ nodes }: Graph, component: string): string {
  const [prefix = component] = component.split(".");
  return prefix !== component && nodes.some((it) => it.component === prefix) ? prefix : component;
}

export function stagesOf({ nodes }: Graph, owner: string): GraphNode[] {
  return nodes.filter(({ component }) => component === owner || component.startsWith(`${owner}.`));
}

export function fold(graph: Graph, open: string[]): ShownGraph {
  const shownAs = (component: string) => {
    const owner = ownerOf(graph, component);
    return open.includes(owner) ? component : owner;
  };
  const nodes = graph.nodes
    .filter(({ component }) => shownAs(component) === component)
    .map((node) => {
      const owner = ownerOf(graph, node.component);
      const stages = owner.includes(".") ? [node] : stagesOf(graph, owner);
      const folded = stages.length > 1 && !open.includes(owner);
      const is_spout = folded ? stages.some((it) => it.is_spout) : node.is_spout;
      return { ...node, is_spout, owner, stages: stages.length, folded };
    });
  const edges = graph.edges
    .map((real) => ({ ...real, from: shownAs(real.from), to: shownAs(real.to), real }))
    .filter(({ from, to, real }) => from !== to || real.from === real.to);
  return { nodes, edges };
}

/** Combines the metrics of a folded node: the rows that enter it, and its busiest and least healthy stage. */
export function foldedMetrics({ graph, metrics }: TopologyDetail, node: ShownNode): ComponentMetrics | undefined {
  const isInside = (component: string) => ownerOf(graph, component) === node.owner;
  const stages = metrics?.components.filter((it) => isInside(it.component)) ?? [];
  const own = stages.find((it) => it.component === node.owner);
  const inputs = metrics?.edges.filter(({ from, to }) => isInside(to) && !isInside(from)) ?? [];
  return (
    own && {
      ...own,
      is_spout: node.is_spout,
      executed_per_s: inputs.reduce((sum, it) => sum + it.rows_per_s, 0),
      busy: Math.max(...stages.map((it) => it.busy)),
      blocked: Math.max(...stages.map((it) => it.blocked)),
      problem: stages.find((it) => it.problem)?.problem ?? null,
      issues: stages.flatMap((it) => it.issues),
    }
  );
}
