// A small chart without axes.

const [WIDTH, HEIGHT] = [96, 28];

/** Draws values from zero up, with a gap for each null. */
export function Sparkline({ values, label }: { values: (number | null)[]; label: string }) {
  const top = Math.max(...values.map((value) => value ?? 0), Number.MIN_VALUE);
  const step = WIDTH / Math.max(values.length - 1, 1);
  const runs: [number, number][][] = [[]];
  values.forEach((value, index) => {
    if (value === null) runs.push([]);
    else runs.at(-1)?.push([index * step, HEIGHT - 1 - (value / top) * (HEIGHT - 4)]);
  });
  const drawn = runs.filter((run) => run.length > 1);
  const line = (run: [number, number][]) => `M${run.join("L")}`;
  const area = (run: [number, number][]) => `${line(run)}V${HEIGHT}H${run[0]?.[0]}z`;
  return (
    <svg class="sparkline" width={WIDTH} height={HEIGHT} role="img" aria-label={label}>
      <path class="axis" d={`M0 ${HEIGHT - 0.5}H${WIDTH}`} />
      <path class="area" d={drawn.map(area).join("")} />
      <path class="line" d={drawn.map(line).join("")} />
    </svg>
  );
}
