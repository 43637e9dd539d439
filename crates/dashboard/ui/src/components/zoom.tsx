// The visible part of a chart's horizontal axis, and the buttons that change it.

import { useState } from "preact/hooks";
import { IconButton } from "./controls";

export type Range = [from: number, to: number];

/** Returns the indices of the first point to draw and of the one after the last, and a function that zooms. */
export function useZoom(x: number[]) {
  const [chosen, setChosen] = useState<Range | null>(null);
  const [min, max] = [x[0] ?? 0, x.at(-1) ?? 0];
  // A chart that keeps only its latest rows can move out of the chosen range.
  const range = chosen && chosen[1] > min && chosen[0] < max ? chosen : null;
  const zoom = ([from, to]: Range) => {
    const start = Math.max(min, Math.min(from, max - (to - from)));
    if (to - from >= max - min) setChosen(null);
    else if (to - from > (max - min) / 1e6) setChosen([start, start + (to - from)]);
  };
  // The points next to the range are included, so that the lines reach its edges.
  const first = range ? Math.max(x.findIndex((at) => at >= range[0]) - 1, 0) : 0;
  const end = range ? x.findLastIndex((at) => at <= range[1]) + 2 : x.length;
  return { range, whole: [min, max] satisfies Range as Range, first, end, zoom };
}

export function ZoomButtons({ range, whole, zoom }: ReturnType<typeof useZoom>) {
  const [from, to] = range ?? whole;
  const move = (start: number, end: number) => () => zoom([from + start * (to - from), to + end * (to - from)]);
  return (
    <div class="zoom">
      {range && (
        <>
          <IconButton icon="left" label="Move left" onClick={move(-0.5, -0.5)} />
          <IconButton icon="right" label="Move right" onClick={move(0.5, 0.5)} />
          <IconButton icon="fit" label="Show the whole range" onClick={() => zoom(whole)} />
          <IconButton icon="minus" label="Zoom out" onClick={move(-0.5, 0.5)} />
        </>
      )}
      <IconButton icon="plus" label="Zoom in, or drag over the chart" onClick={move(0.25, -0.25)} />
    </div>
  );
}
