// Turns the rows of a line view into series that share one horizontal axis.

import type { Json, ViewSpec, ViewUpdate } from "../../api/types";
import { SERIES_COLORS, type Series } from "../../components/chart";
import { valueText } from "../../format";

const TIMESTAMP = /^\d{4}-\d\d-\d\dT/;

/** Returns a value as a number. Very large integers arrive as strings. */
export function numberOf(value: Json | undefined): number | null {
  const parsed = typeof value === "string" && value !== "" ? Number(value) : value;
  return typeof parsed === "number" && Number.isFinite(parsed) ? parsed : null;
}

/** Returns each row's position: a time, a number, or else the index of its text in `categories`. */
function axisOf(values: Json[]): { positions: number[]; time: boolean; categories?: string[] } {
  const times = values.map((it) => (typeof it === "string" && TIMESTAMP.test(it) ? Date.parse(it) : Number.NaN));
  if (times.every(Number.isFinite)) return { positions: times, time: true };
  const numbers = values.map((it) => numberOf(it) ?? Number.NaN);
  if (numbers.every(Number.isFinite)) return { positions: numbers, time: false };
  const indices = new Map([...new Set(values.map(valueText))].map((text, index) => [text, index]));
  return {
    positions: values.map((it) => indices.get(valueText(it)) ?? 0),
    time: false,
    categories: [...indices.keys()],
  };
}

/** Keeps as many lines as there are colours, preferring those with recent rows. `hidden` counts the others. */
export function linesOf(spec: ViewSpec, { columns, rows: all }: ViewUpdate) {
  const xColumn = columns.indexOf(spec.x ?? "");
  const seriesColumn = columns.indexOf(spec.series ?? "");
  const rows = all.filter((row) => row[xColumn] !== null);
  const { positions, ...axis } = axisOf(rows.map((row, index) => row[xColumn] ?? index));
  const x = [...new Set(positions)].sort((a, b) => a - b);
  const indices = new Map(x.map((position, index) => [position, index]));

  const lines = new Map<string, Series["values"]>();
  for (const [at, row] of rows.entries()) {
    for (const y of spec.y) {
      const group = seriesColumn < 0 ? null : valueText(row[seriesColumn]);
      const label = group === null ? y : spec.y.length > 1 ? `${group} ${y}` : group;
      const values = lines.get(label) ?? Array.from(x, () => undefined);
      values[indices.get(positions[at] ?? 0) ?? 0] = numberOf(row[columns.indexOf(y)]);
      lines.set(label, values);
    }
  }
  const newest = ({ values }: Series) => values.findLastIndex((value) => value !== undefined);
  const series = [...lines]
    .map(([label, values]) => ({ label, values }))
    .sort((a, b) => newest(b) - newest(a))
    .slice(0, SERIES_COLORS)
    .sort((a, b) => a.label.localeCompare(b.label));
  return { x, ...axis, series, hidden: lines.size - series.length };
}
