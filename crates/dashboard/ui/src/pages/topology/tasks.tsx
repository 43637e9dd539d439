// Each task's share of its component's rows, which shows skew.

import type { TopologyDetail } from "../../api/types";
import { Badge } from "../../components/status";
import { compact, percent, plural, rate } from "../../format";

/** The busiest task is marked once it has this many times an even share, of at least `ENOUGH_ROWS` in all. */
const SKEWED = 1.8;
const ENOUGH_ROWS = 1000;

/** Returns shares of the current rate or, if no rows flow, of all rows. Returns null if there have been none. */
export function sharesOf(detail: TopologyDetail, component: string) {
  const own = detail.tasks.filter((it) => it.component === component);
  const sum = (key: "rows" | "rows_per_s") => own.reduce((total, it) => total + it[key], 0);
  const key = sum("rows_per_s") > 0 ? "rows_per_s" : "rows";
  const total = sum(key);
  if (total === 0) return null;
  const tasks = own.map((it) => ({ ...it, share: it[key] / total }));
  const highest = Math.max(...tasks.map((it) => it.share));
  const skew = highest * tasks.length;
  return { tasks, highest, skew, isLive: key !== "rows", isSkewed: skew >= SKEWED && sum("rows") >= ENOUGH_ROWS };
}

export function TaskShares({ detail, component }: { detail: TopologyDetail; component: string }) {
  const shares = sharesOf(detail, component);
  if (!shares) return null;
  const { tasks, highest, skew, isLive, isSkewed } = shares;
  return (
    <>
      <h3 class="facts-title row">
        Rows by task
        {isSkewed && <Badge tone="amber">Skewed: {skew.toFixed(1)}× an even share</Badge>}
      </h3>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users scroll the list by focusing it */}
      <ol class="bars shares" aria-label={`Shares of ${plural(tasks.length, "task")}`} tabIndex={0}>
        {tasks.map(({ task, share, rows, rows_per_s }) => (
          <li key={task}>
            <span>Task {task}</span>
            <span class="bar" style={{ width: `${(share / highest) * 100}%` }} />
            <b>
              <span class="muted">{isLive ? rate(rows_per_s) : `${compact(rows)} rows`} ·</span> {percent(share)}
            </b>
          </li>
        ))}
      </ol>
    </>
  );
}
