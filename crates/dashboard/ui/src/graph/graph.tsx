// The live graph of a topology. Panning is the browser's own scrolling, so it also works by touch and keyboard.

import type { RefObject } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { useDefinition } from "../api/hooks";
import type { GraphEdge, Section, TopologyDetail } from "../api/types";
import { IconButton } from "../components/controls";
import { Card, useDrawn, useWidth } from "../components/layout";
import { topologyHref } from "../router";
import { layOutColumn } from "./column";
import { fold, foldedMetrics, ownerOf } from "./fold";
import { edgeKey, type Layout, layOut, partNear } from "./layout";
import { EdgeShape, FoldButton, NodeShape } from "./shapes";

/** Narrower containers draw the graph in one column. */
const VERTICAL_BELOW = 560;
const MAX_HEIGHT = 520;
const MAX_VERTICAL_HEIGHT = 2400;
/** The graph starts no smaller than this, to keep its text readable. */
const READABLE_ZOOM = 0.7;
const MAX_ZOOM = 2;
const ZOOM_STEP = 1.3;
/** Larger graphs are not animated, because each frame would repaint all of their edges. */
const ANIMATED_EDGES = 30;

/** Zooms around the middle of the viewport. */
function useZoom(viewport: RefObject<HTMLElement | null>, layout: Layout | null, width: number, height: number) {
  const [chosen, setChosen] = useState<number | null>(null);
  const fit = layout ? Math.min(1, width / layout.width, height / layout.height) : 1;
  const initial = Math.max(fit, READABLE_ZOOM);
  const zoom = chosen ?? initial;
  const focus = useRef<{ x: number; y: number } | null>(null);
  useLayoutEffect(() => {
    const [element, at] = [viewport.current, focus.current];
    if (element && at) element.scrollTo(at.x * zoom - element.clientWidth / 2, at.y * zoom - element.clientHeight / 2);
    focus.current = null;
  }, [zoom, viewport]);
  const setZoom = (next: number) => {
    const element = viewport.current;
    if (!element) return;
    const middle = (offset: number, size: number, content: number) =>
      (offset + Math.min(size, content * zoom) / 2) / zoom;
    focus.current = {
      x: middle(element.scrollLeft, element.clientWidth, layout?.width ?? 0),
      y: middle(element.scrollTop, element.clientHeight, layout?.height ?? 0),
    };
    setChosen(Math.min(Math.max(next, fit), MAX_ZOOM));
  };
  return { zoom, fit, initial, setZoom };
}

/** Scrolls while the mouse drags the background. */
function drag(event: PointerEvent) {
  const viewport = event.currentTarget as HTMLElement;
  if (event.type === "pointerdown") {
    const onBackground = event.target instanceof SVGSVGElement;
    if (onBackground && event.pointerType === "mouse") viewport.setPointerCapture(event.pointerId);
  } else if (event.pointerType === "mouse" && viewport.hasPointerCapture(event.pointerId)) {
    viewport.scrollBy(-event.movementX, -event.movementY);
  }
}

interface GraphProps {
  detail: TopologyDetail;
  component?: string;
  edge?: GraphEdge;
}

/** Returns the selected shape, and the shape that the viewport starts at if none is selected. */
function targetsOf({ detail, component, edge }: GraphProps, layout: Layout) {
  const shown = (name: string) => layout.nodes.find((it) => it.node.component === name);
  const node = (name: string | null | undefined) =>
    name ? (shown(name) ?? shown(ownerOf(detail.graph, name))) : undefined;
  return {
    selected: node(component) ?? (edge && layout.edges.find((it) => edgeKey(it.edge.real) === edgeKey(edge))),
    start: node(detail.bottleneck) ?? layout.nodes.find((it) => it.node.is_spout),
  };
}

interface ShapesProps extends GraphProps {
  layout: Layout;
  sections: Section[];
  onToggle: (owner: string) => void;
}

function Shapes({ detail, component, edge, layout, sections, onToggle }: ShapesProps) {
  const { name } = detail.summary;
  const components = new Map(detail.metrics?.components.map((it) => [it.component, it]));
  const edges = new Map(detail.metrics?.edges.map((it) => [edgeKey(it), it]));
  const types = new Map(sections.map((it) => [it.name, it.type]));
  const selectedEdge = edge && edgeKey(edge);
  return (
    <>
      {layout.edges.map((place) => {
        const key = edgeKey(place.edge.real);
        const { from, stream, to } = place.edge.real;
        const href = topologyHref(name, "", { from, stream, to });
        return (
          <EdgeShape key={key} place={place} metrics={edges.get(key)} href={href} selected={key === selectedEdge} />
        );
      })}
      {layout.nodes.map((place) => {
        const { component: id, owner, stages, folded } = place.node;
        const isOwn = (other: string | null | undefined) =>
          other === id || (folded && !!other && ownerOf(detail.graph, other) === id);
        return (
          <g key={id}>
            <NodeShape
              place={place}
              width={layout.nodeWidth}
              type={types.get(id)}
              metrics={folded ? foldedMetrics(detail, place.node) : components.get(id)}
              href={topologyHref(name, "", { component: id })}
              selected={isOwn(component)}
              bottleneck={isOwn(detail.bottleneck)}
            />
            {stages > 1 && id === owner && (
              <FoldButton place={place} width={layout.nodeWidth} onToggle={() => onToggle(owner)} />
            )}
          </g>
        );
      })}
    </>
  );
}

/** Returns the components whose stages are shown. Selecting a stage, or an edge between two, opens its component. */
function useOpen({ detail: { graph }, component, edge }: GraphProps) {
  const [open, setOpen] = useState<string[]>([]);
  const owner = ownerOf(graph, component ?? edge?.from ?? "");
  const isInside = edge ? ownerOf(graph, edge.to) === owner : !!component && component !== owner;
  useLayoutEffect(() => {
    if (isInside) setOpen((old) => (old.includes(owner) ? old : [...old, owner]));
  }, [owner, isInside]);
  const toggle = (name: string) => setOpen(open.includes(name) ? open.filter((it) => it !== name) : [...open, name]);
  return [open, toggle] as const;
}

export function TopologyGraph(props: GraphProps) {
  const { detail, component, edge } = props;
  const [viewport, width] = useWidth();
  const direction = width === 0 ? null : width < VERTICAL_BELOW ? "vertical" : "horizontal";
  const shape = JSON.stringify(detail.graph);
  const [open, toggle] = useOpen(props);
  const layout = useMemo(
    () => direction && (direction === "vertical" ? layOutColumn : layOut)(fold(JSON.parse(shape), open)),
    [shape, direction, open],
  );
  const sections = useDefinition(detail).value?.sections ?? [];
  const maxHeight = direction === "vertical" ? MAX_VERTICAL_HEIGHT : MAX_HEIGHT;
  const { zoom, fit, initial, setZoom } = useZoom(viewport, layout, width, maxHeight);

  const drawn = useDrawn();
  const { selected, start } = layout ? targetsOf(props, layout) : {};
  const first = drawn ? undefined : (selected ?? start);

  const selection = component ?? (edge && edgeKey(edge));
  // biome-ignore lint/correctness/useExhaustiveDependencies: live updates and zooming must not move the viewport
  useLayoutEffect(() => {
    const element = viewport.current;
    if (!element || !layout) return;
    const target = selected ?? (element.scrollLeft + element.scrollTop === 0 ? start : undefined);
    if (!target) return;
    const [x, y] = [target.x * zoom - element.scrollLeft, target.y * zoom - element.scrollTop];
    const outside = x < 0 || y < 0 || x > element.clientWidth || y > element.clientHeight;
    if (outside) element.scrollBy(x - element.clientWidth / 2, y - element.clientHeight / 2);
  }, [layout, selection]);

  const onWheel = (event: WheelEvent) => {
    if (!event.ctrlKey && !event.metaKey) return;
    event.preventDefault();
    setZoom(zoom * ZOOM_STEP ** -Math.max(-1, Math.min(1, event.deltaY / 50)));
  };
  const tools = (
    <>
      <IconButton icon="minus" label="Zoom out" onClick={() => setZoom(zoom / ZOOM_STEP)} />
      <IconButton icon="plus" label="Zoom in" onClick={() => setZoom(zoom * ZOOM_STEP)} />
      <IconButton icon="fit" label="Fit the whole graph" onClick={() => setZoom(fit)} />
    </>
  );
  const height = Math.min(Math.ceil((layout?.height ?? 0) * initial), maxHeight);
  return (
    <Card
      title="Graph"
      note={direction === "horizontal" && "Select a component for details, or an edge to tap it"}
      tools={(direction === "horizontal" || fit < 1) && tools}
    >
      <div
        ref={viewport}
        class={detail.graph.edges.length > ANIMATED_EDGES ? "graph" : "graph animated"}
        style={{ height: `${height}px` }}
        onPointerDown={drag}
        onPointerMove={drag}
        onWheel={onWheel}
      >
        {layout && (
          <svg
            width={Math.floor(layout.width * zoom)}
            height={Math.floor(layout.height * zoom)}
            viewBox={`0 0 ${layout.width} ${layout.height}`}
            aria-label="Components and edges"
          >
            <marker id="arrow" viewBox="0 0 8 8" refX="7.5" refY="4" markerWidth="5" markerHeight="5" orient="auto">
              <path d="M0 0L8 4 0 8z" />
            </marker>
            <Shapes
              {...props}
              sections={sections}
              onToggle={toggle}
              layout={first ? partNear(layout, first, width / zoom, maxHeight / zoom) : layout}
            />
          </svg>
        )}
      </div>
    </Card>
  );
}
