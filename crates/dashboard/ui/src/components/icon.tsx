// Line icons on a 16 by 16 grid.

const RING = "M14.25 8a6.25 6.25 0 1 1-12.5 0 6.25 6.25 0 0 1 12.5 0";

const PATHS = {
  overview: "M2 2h5v6H2zM9.5 2H14v3.5H9.5zM9.5 8H14v6H9.5zM2 10.5h5V14H2z",
  workers: "M2 2.5h12V7H2zM2 9h12v4.5H2zM4.5 4.75h.5M4.5 11.25h.5",
  masters: "M2 4.5l3 3 3-4.5 3 4.5 3-3-1.2 8.5H3.2z",
  events: `${RING}M8 4.5V8l2.5 1.5`,
  graph: "M1.5 6h4v4h-4zM10.5 2h4v4h-4zM10.5 10h4v4h-4zM5.5 8H8M10.5 4H8v8h2.5",
  chart: "M2 2v12h12M5.5 11V8M8.75 11V4M12 11V6.5",
  table: "M2 2.5h12v11H2zM2 6h12M2 9.75h12M6 6v7.5",
  source: "M1.5 8h8M6.5 5l3 3-3 3M9 2.5h5v11H9",
  sink: "M13.5 4c0 1.1-2.5 2-5.5 2s-5.5-.9-5.5-2S5 2 8 2s5.5.9 5.5 2v8c0 1.1-2.5 2-5.5 2s-5.5-.9-5.5-2V4M13.5 8c0 1.1-2.5 2-5.5 2s-5.5-.9-5.5-2",
  code: "M5 4.5L1.5 8 5 11.5M11 4.5L14.5 8 11 11.5M9.25 3l-2.5 10",
  download: "M8 2v8M4.75 7L8 10.25 11.25 7M2.5 13.5h11",
  left: "M10 3.5L5.5 8l4.5 4.5",
  right: "M6 3.5L10.5 8 6 12.5",
  bolt: "M9 1.5L3 9h4.5L7 14.5 13 7H8.5z",
  search: "M11.5 7a4.5 4.5 0 1 1-9 0 4.5 4.5 0 0 1 9 0M10.5 10.5L14 14",
  ok: `${RING}M5.25 8.25l2 2 3.5-4`,
  warning: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1",
  error: `${RING}M8 4.75v3.75M8 11v.1`,
  info: `${RING}M8 7.5v3.75M8 5v.1`,
  sun: "M10.75 8a2.75 2.75 0 1 1-5.5 0 2.75 2.75 0 0 1 5.5 0M8 1.5v1M8 13.5v1M1.5 8h1M13.5 8h1M3.4 3.4l.7.7M11.9 11.9l.7.7M3.4 12.6l.7-.7M11.9 4.1l.7-.7",
  moon: "M13.5 9.5A5.75 5.75 0 1 1 6.5 2.5a5 5 0 0 0 7 7",
  leave: "M6.5 8h8M11.5 5l3 3-3 3M7 2.5H2v11h5",
  lock: "M3 7h10v7H3zM5.25 7V4.75a2.75 2.75 0 0 1 5.5 0V7",
  copy: "M5.5 5.5H14V14H5.5zM10.5 3V2H2v8.5h1",
  check: "M3 8.5l3.25 3.25L13 4.5",
  close: "M4 4l8 8M12 4l-8 8",
  plus: "M8 3v10M3 8h10",
  minus: "M3 8h10",
  fit: "M2 6V2h4M10 2h4v4M14 10v4h-4M6 14H2v-4",
  pause: "M5.5 3v10M10.5 3v10",
  play: "M4.5 2.75v10.5L13 8z",
  balance: "M2 5h11M10.5 2.5L13 5l-2.5 2.5M14 11H3M5.5 8.5L3 11l2.5 2.5",
  undo: "M5.5 2.5l-3 3 3 3M2.5 5.5h7a4 4 0 0 1 0 8H6",
  stop: `${RING}M5.75 5.75l4.5 4.5M10.25 5.75l-4.5 4.5`,
};

export type IconName = keyof typeof PATHS;

export function Icon({ name, x, y }: { name: IconName; x?: number; y?: number }) {
  return (
    <svg class="icon" x={x} y={y} width="16" height="16" viewBox="0 0 16 16" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
