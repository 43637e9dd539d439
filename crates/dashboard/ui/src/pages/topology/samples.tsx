// Samples of the records that a component rejected, skipped or found late.

import { useState } from "preact/hooks";
import { useStream } from "../../api/hooks";
import { apiUrl } from "../../api/http";
import type { ComponentMetrics, TapRow, TopologyDetail } from "../../api/types";
import { PauseButton, Select } from "../../components/controls";
import { Card, Empty, Loading } from "../../components/layout";
import { FailureNotice, Message } from "../../components/notice";
import { Badge } from "../../components/status";
import { clock, number, sentence, valueText } from "../../format";
import { setQuery } from "../../router";
import { useCanOperate } from "../../shell/session";
import { SlotNotices, useSlotNotices } from "./slot-notices";

const KINDS = ["rejected", "skipped", "late"] as const;
const KEPT_OF_A_KIND = 20;

const keyOf = ({ task, values }: TapRow) => JSON.stringify([task, values]);

function Sample({ row }: { row: TapRow }) {
  const [kind = "", record, position, reason = ""] = row.values.map(valueText);
  const [headline = "", ...details] = reason.trimEnd().split("\n");
  const message = <Message text={sentence(headline)} />;
  return (
    <li>
      <div class="row">
        <Badge tone="amber">{sentence(kind)}</Badge>
        <span class="muted small">{[clock(row.at_ms), position].filter(Boolean).join(" · ")}</span>
      </div>
      <samp>{record}</samp>
      {details.length > 0 ? (
        <details class="muted">
          <summary>{message}</summary>
          <samp>{details.join("\n")}</samp>
        </details>
      ) : (
        <p class="muted">{message}</p>
      )}
    </li>
  );
}

/** Returns the newest rows of each kind. A slot that reconnects sends its samples again, so repeats are dropped. */
function merged(old: TapRow[], added: TapRow[]): TapRow[] {
  const distinct = new Map([...added.toReversed(), ...old].map((row) => [keyOf(row), row]));
  const rows = [...distinct.values()].sort((a, b) => b.at_ms - a.at_ms);
  const kept = KINDS.flatMap((kind) => rows.filter((it) => it.values[0] === kind).slice(0, KEPT_OF_A_KIND));
  return kept.sort((a, b) => b.at_ms - a.at_ms);
}

function Records({ topology, component, paused }: { topology: string; component: string; paused: boolean }) {
  const [rows, setRows] = useState<TapRow[] | null>(null);
  const { notices, record, clear } = useSlotNotices();
  const url = apiUrl(["topologies", topology, "tap"], { component, stream: "__samples" });
  const { failure } = useStream(paused ? null : url, {
    open: clear,
    tap: (batch) => {
      record(batch);
      setRows((old) => merged(old ?? [], batch.rows));
    },
  });
  return (
    <>
      <div class="card-body">
        <FailureNotice failure={failure} />
        <SlotNotices notices={notices} />
      </div>
      {!rows && !failure && !paused && <Loading />}
      {rows?.length === 0 && <Empty icon="info" title="No such records since this component last started" />}
      {!!rows?.length && (
        <ul class="entries">
          {rows.map((row) => (
            <Sample key={keyOf(row)} row={row} />
          ))}
        </ul>
      )}
    </>
  );
}

function countsText(metrics: ComponentMetrics): string {
  const counts = KINDS.filter((kind) => metrics[kind] > 0).map((kind) => `${number(metrics[kind])} ${kind}`);
  return counts.join(", ");
}

export function Samples({ detail, query }: { detail: TopologyDetail; query: URLSearchParams }) {
  const allowed = useCanOperate();
  const [paused, setPaused] = useState(false);
  const affected = detail.metrics?.components.filter(countsText) ?? [];
  const chosen = affected.find((it) => it.component === query.get("component")) ?? affected[0];
  if (!chosen) return null;
  const { component } = chosen;
  const options = affected.map((it): [string, string] => [it.component, it.component]);
  const tools = (
    <>
      <Select label="Component" value={component} options={options} onChange={(it) => setQuery({ component: it })} />
      {allowed && <PauseButton paused={paused} onChange={setPaused} />}
    </>
  );
  return (
    <Card title="Sample records" note={countsText(chosen)} tools={tools}>
      {allowed ? (
        <Records key={component} topology={detail.summary.name} component={component} paused={paused} />
      ) : (
        <Empty icon="lock" title="Samples need the operate role">
          They show the topology's data. Sign in with an operate or admin token.
        </Empty>
      )}
    </Card>
  );
}
