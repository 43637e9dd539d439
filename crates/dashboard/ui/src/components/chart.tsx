// A line chart, drawn by uPlot. The legend shows the values under the pointer, or else the latest ones.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type uPlot from "uplot";
import { bytes, clock, dateTime, number } from "../format";
import { resolveColor, useTheme } from "../theme";
import { useWidth } from "./layout";
import { type Range, useZoom, ZoomButtons } from "./zoom";

/** The number of `--series-N` colour tokens. */
export const SERIES_COLORS = 10;

const DAY_MS = 86_400_000;
/** The least distance between ticks, and the room for one character of a label, in pixels. */
const TICK_SPACE = 72;
const CHARACTER_WIDTH = 8;
/** A date with two digits in every part. */
const WIDE_DATE = new Date(2000, 10, 28, 20);
/** A shorter drag, in pixels, is a click. */
const MIN_SELECTION = 5;

export interface Series {
  label: string;
  /** Null leaves a gap, and undefined connects the neighbours. */
  values: (number | null | undefined)[];
  /** A colour token. The default is the next free one of the palette. */
  color?: string;
}

interface ChartProps {
  label: string;
  /** Ascending. Unix milliseconds if `time` is set. */
  x: number[];
  time: boolean;
  /** Names for x values that are positions in this list. */
  categories?: string[];
  series: Series[];
  format: (value: number | null | undefined) => string;
  axisFormat?: (value: number) => string;
  /** The top of the vertical axis, if it is fixed. */
  max?: number;
  /** Fits the vertical axis to the values, instead of including zero. */
  fitted?: boolean;
  /** Draws each value as a level that holds until the next one. */
  stepped?: boolean;
  zoomable?: boolean;
  height?: number;
}

/** The chart's current properties and zoom, which uPlot's callbacks read. */
type Current = ChartProps & { range: Range | null; zoom: (range: Range) => void };

/** Gives each label a colour that it keeps while other labels come and go. */
function assignColors(assigned: Map<string, number>, series: Series[]): string[] {
  for (const label of assigned.keys()) {
    if (!series.some((it) => it.label === label)) assigned.delete(label);
  }
  return series.map(({ label, color }) => {
    let free = 0;
    while ([...assigned.values()].includes(free)) free++;
    const index = assigned.get(label) ?? free;
    assigned.set(label, index);
    return color ?? `--series-${(index % SERIES_COLORS) + 1}`;
  });
}

function timeFormat(span: number, step: number): Intl.DateTimeFormat {
  const time = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" } as const;
  return new Intl.DateTimeFormat(undefined, {
    ...(span > 300 * DAY_MS && { year: "numeric" }),
    ...(span >= DAY_MS && { month: "short", day: "numeric" }),
    ...(step < DAY_MS && time),
    ...(step < 60_000 && { second: "2-digit" }),
    ...(step < 1000 && { fractionalSecondDigits: 1 }),
  });
}

function timeTicks(_: uPlot, ticks: number[], _axis: number, _space: number, step: number): string[] {
  const format = timeFormat((ticks.at(-1) ?? 0) - (ticks[0] ?? 0), step);
  return ticks.map((tick) => format.format(tick));
}

/** Returns the distance between ticks that keeps their labels apart. Their length depends on the range and locale. */
function timeSpace(_: uPlot, _axis: number, low: number, high: number, width: number): number {
  const shortestStep = ((high - low) * TICK_SPACE) / width;
  const label = timeFormat(high - low, shortestStep).format(WIDE_DATE);
  return Math.max(TICK_SPACE, label.length * CHARACTER_WIDTH);
}

/** Returns the indices of a series' values that no line reaches. */
function isolatedPoints(plot: uPlot, series: number): number[] {
  const known = Array.from(plot.data[series] ?? [], (value, index) => ({ value, index })).filter(
    (it) => it.value !== undefined,
  );
  const isGap = (at: number) => (known[at]?.value ?? null) === null;
  return known.filter((_, at) => !isGap(at) && isGap(at - 1) && isGap(at + 1)).map((it) => it.index);
}

/** Loads uPlot on first use, because it initialises `Intl` as it loads, which would delay pages without a chart. */
function usePlotClass(): typeof uPlot | undefined {
  const [library, setLibrary] = useState<{ default: typeof uPlot } | null>(null);
  useLayoutEffect(() => {
    import("uplot").then(setLibrary);
  }, []);
  return library?.default;
}

function optionsOf(
  Plot: typeof uPlot,
  props: () => Current,
  colors: string[],
  onCursor: (index: number | null) => void,
): uPlot.Options {
  const { time, max, fitted, stepped, zoomable, format, axisFormat = format } = props();
  const font = `11px ${getComputedStyle(document.body).fontFamily}`;
  const axis = { stroke: resolveColor("--muted"), font, ticks: { show: false } };
  const range: uPlot.Range.Function = (_, low, high) => {
    // The margin keeps the ticks far enough apart to differ in their three significant digits.
    if (fitted && (low || high)) return Plot.rangeNum(low - Math.abs(low) / 20, high + Math.abs(high) / 20, 0.05, true);
    const [bottom, top] = Plot.rangeNum(Math.min(low ?? 0, 0), Math.max(high ?? 0, 0), 0.1, true);
    return [low < 0 ? bottom : 0, max ?? (high || low ? top : 1)];
  };
  const otherTicks = (_: uPlot, ticks: number[]) =>
    ticks.map((tick) => (props().categories ? (props().categories?.[tick] ?? "") : number(tick)));
  const zoomToSelection = (plot: uPlot) => {
    const { left, width } = plot.select;
    if (width >= MIN_SELECTION) props().zoom([plot.posToVal(left, "x"), plot.posToVal(left + width, "x")]);
    plot.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
  };
  return {
    width: 0,
    height: 0,
    ms: 1,
    padding: [10, 40, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: !!zoomable, y: false, setScale: false } },
    scales: {
      x: { time, range: (_, low, high) => props().range ?? (low < high ? [low, high] : [low - 1000, high + 1000]) },
      y: { range },
    },
    axes: [
      {
        ...axis,
        grid: { show: false },
        size: 28,
        space: time ? timeSpace : TICK_SPACE,
        values: time ? timeTicks : otherTicks,
      },
      {
        ...axis,
        grid: { stroke: resolveColor("--border"), width: 1 },
        size: 58,
        ...(format === bytes && { incrs: Array.from({ length: 50 }, (_, power) => 2 ** power) }),
        ...(stepped && { incrs: [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000] }),
        values: (_, at) => at.map(axisFormat),
      },
    ],
    series: [
      {},
      ...colors.map(resolveColor).map((stroke) => ({
        stroke,
        width: 1.75,
        ...(stepped && { paths: Plot.paths.stepped?.({ align: 1 }) }),
        fill: colors.length === 1 ? stroke.replace("rgb(", "rgba(").replace(")", ", 0.1)") : undefined,
        points: { show: false, filter: isolatedPoints, fill: stroke },
      })),
    ],
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx ?? null)], setSelect: [zoomToSelection] },
  };
}

export function Chart(props: ChartProps) {
  const { label, x, time, categories, series, format, height = 170 } = props;
  const [ref, width] = useWidth();
  const Plot = usePlotClass();
  const plot = useRef<uPlot | null>(null);
  const zoom = useZoom(x);
  const { range, first, end } = zoom;
  const latest = useRef<Current>({ ...props, ...zoom });
  latest.current = { ...props, ...zoom };
  const [pointed, setCursor] = useState<number | null>(null);
  const cursor = pointed === null ? null : first + pointed;
  const colors = assignColors(useRef(new Map<string, number>()).current, series);
  const theme = useTheme();

  // biome-ignore lint/correctness/useExhaustiveDependencies: uPlot's options are fixed, so these need a new plot
  useLayoutEffect(() => {
    if (!Plot) return;
    const options = optionsOf(Plot, () => latest.current, colors, setCursor);
    const created = new Plot(options, [[], ...colors.map(() => [])], ref.current ?? undefined);
    plot.current = created;
    return () => created.destroy();
  }, [Plot, colors.join(), time, theme]);

  // biome-ignore lint/correctness/useExhaustiveDependencies: a new plot needs the data too
  useLayoutEffect(() => {
    if (plot.current?.width !== width) plot.current?.setSize({ width, height });
    plot.current?.setData([x.slice(first, end), ...series.map((it) => it.values.slice(first, end))]);
  }, [Plot, x, series, range, width, height, theme]);

  const at = cursor === null ? undefined : x[cursor];
  const longSpan = (x.at(-1) ?? 0) - (x[0] ?? 0) >= DAY_MS;
  const formatX = time ? (longSpan ? dateTime : clock) : number;
  return (
    <div class="chart">
      <div ref={ref} role="img" aria-label={`Line chart: ${label}`} style={{ height: `${height}px` }} />
      <div class="chart-footer">
        <ul class="legend">
          {series.map(({ label, values }, index) => (
            <li key={label}>
              <span class="swatch" style={{ background: `var(${colors[index]})` }} />
              {label}
              <b>{format(cursor === null ? values.findLast((value) => value !== undefined) : values[cursor])}</b>
            </li>
          ))}
          {at !== undefined && <li class="cursor">{categories?.[at] ?? formatX(at)}</li>}
          {at === undefined && range && !categories && (
            <li class="cursor">{range.map((it) => formatX(it)).join(" to ")}</li>
          )}
        </ul>
        {props.zoomable && x.length > 2 && <ZoomButtons {...zoom} />}
      </div>
    </div>
  );
}
