// Compares two texts line by line.

export interface Line {
  kind: "same" | "removed" | "added" | "gap";
  text: string;
}

/** Larger comparisons show the whole differing part as replaced. */
const MAX_CELLS = 4_000_000;
/** The unchanged lines that are shown around a change. */
const CONTEXT = 2;
const HEADER = /^\[.*\]$/;

const lines = (kind: Line["kind"], texts: string[]): Line[] => texts.map((text) => ({ kind, text }));

/** Keeps a longest common subsequence of the lines. */
function align(old: string[], next: string[]): Line[] {
  if (old.length * next.length > MAX_CELLS) return [...lines("removed", old), ...lines("added", next)];
  const width = next.length + 1;
  const table = new Uint16Array((old.length + 1) * width);
  const common = (i: number, j: number) => table[i * width + j] ?? 0;
  for (let i = old.length - 1; i >= 0; i--) {
    for (let j = next.length - 1; j >= 0; j--) {
      table[i * width + j] =
        old[i] === next[j] ? common(i + 1, j + 1) + 1 : Math.max(common(i + 1, j), common(i, j + 1));
    }
  }
  const result: Line[] = [];
  for (let [i, j] = [0, 0]; i < old.length || j < next.length;) {
    const isRemoved = j === next.length || (i < old.length && common(i + 1, j) >= common(i, j + 1));
    const kind = old[i] === next[j] ? "same" : isRemoved ? "removed" : "added";
    result.push({ kind, text: (kind === "added" ? next[j] : old[i]) ?? "" });
    if (kind !== "added") i++;
    if (kind !== "removed") j++;
  }
  return result;
}

/** Returns the changed lines with their context and their sections' headers, or nothing if the texts are equal. */
export function diff(before: string, after: string): Line[] {
  if (before === after) return [];
  const [old, next] = [before.trimEnd().split("\n"), after.trimEnd().split("\n")];
  const shortest = Math.min(old.length, next.length);
  let [start, end] = [0, 0];
  while (start < shortest && old[start] === next[start]) start++;
  while (start + end < shortest && old.at(-1 - end) === next.at(-1 - end)) end++;
  const all = [
    ...lines("same", old.slice(0, start)),
    ...align(old.slice(start, old.length - end), next.slice(start, next.length - end)),
    ...lines("same", old.slice(old.length - end)),
  ];
  const shown = new Set<number>();
  let header = -1;
  for (const [index, { kind, text }] of all.entries()) {
    if (HEADER.test(text)) header = index;
    if (kind === "same") continue;
    shown.add(header);
    for (let near = index - CONTEXT; near <= index + CONTEXT; near++) shown.add(near);
  }
  return all.flatMap((line, index) => {
    if (shown.has(index)) return [line];
    return index > 0 && shown.has(index - 1) ? lines("gap", ["…"]) : [];
  });
}
