// The live output of a topology's slots. The workers apply the search, so it covers their whole log files.

import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { ActionButton } from "../../actions/provider";
import { useStream } from "../../api/hooks";
import { apiUrl } from "../../api/http";
import type { TopologyDetail } from "../../api/types";
import { PauseButton, SearchBox, useDebounced } from "../../components/controls";
import { Card, Empty, Loading } from "../../components/layout";
import { FailureNotice } from "../../components/notice";
import { LiveBadge } from "../../components/status";
import { slotName } from "../../format";
import { setQuery } from "../../router";
import { ComponentSelect } from "./history";
import { SlotNotices, useSlotNotices } from "./slot-notices";

/** Earlier lines to load from each log file. */
const TAIL = 200;
const KEPT = 1000;
const LONGEST_LINE = 2000;
/** Lines are drawn in groups, so that a topology that logs quickly cannot stall the page. */
const DRAW_MS = 100;
// biome-ignore lint/suspicious/noControlCharactersInRegex: terminal colour codes start with the escape character
const COLOR_CODES = /\u001b\[[0-9;]*m/g;

interface Line {
  id: number;
  slot: string;
  text: string;
}

function toneOf(text: string): string | undefined {
  if (/\bERROR\b|panicked/.test(text)) return "text-red";
  return /\bWARN\b/.test(text) ? "text-amber" : undefined;
}

function useLines(url: string | null) {
  const [lines, setLines] = useState<Line[]>([]);
  const buffer = useRef({ lines, next: 0, scheduled: false }).current;
  const { notices, record, clear } = useSlotNotices();
  const show = (next: Line[]) => {
    buffer.lines = next.slice(-KEPT);
    if (buffer.scheduled) return;
    buffer.scheduled = true;
    setTimeout(() => {
      buffer.scheduled = false;
      setLines(buffer.lines);
    }, DRAW_MS);
  };
  const connection = useStream(url, {
    // Each connection sends the earlier lines again.
    open: () => {
      clear();
      show([]);
    },
    logs: (batch) => {
      record(batch);
      const added = batch.lines.slice(-KEPT).map((line) => ({
        id: buffer.next++,
        slot: slotName(batch.slot),
        text: (line.length > LONGEST_LINE ? `${line.slice(0, LONGEST_LINE)}…` : line).replace(COLOR_CODES, ""),
      }));
      show([...buffer.lines, ...added]);
    },
  });
  return { lines, notices, connection };
}

/** Stays at the newest line, unless the user has scrolled up. */
function LineList({ lines }: { lines: Line[] }) {
  const ref = useRef<HTMLDivElement>(null);
  const following = useRef(true);
  useLayoutEffect(() => {
    if (following.current && lines.length > 0) ref.current?.scrollTo({ top: ref.current.scrollHeight });
  }, [lines]);
  const onScroll = () => {
    const element = ref.current;
    if (element) following.current = element.scrollHeight - element.scrollTop - element.clientHeight < 40;
  };
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users scroll the log by focusing it
    <div ref={ref} class="log" role="log" aria-live="off" aria-label="Log lines" tabIndex={0} onScroll={onScroll}>
      {lines.map(({ id, slot, text }) => (
        <div key={id}>
          <span class="muted">{slot}</span>
          <span class={toneOf(text)}>{text}</span>
        </div>
      ))}
    </div>
  );
}

export function Logs({ detail, query }: { detail: TopologyDetail; query: URLSearchParams }) {
  const [typed, component] = [query.get("grep") ?? "", query.get("component") ?? ""];
  const grep = useDebounced(typed);
  const [paused, setPaused] = useState(false);
  const url = apiUrl(["topologies", detail.summary.name, "logs"], { grep, component, tail: TAIL });
  const { lines, notices, connection } = useLines(paused ? null : url);
  const search = (next: string) => {
    setPaused(false);
    setQuery({ grep: next });
  };
  const tools = (
    <>
      <SearchBox label="Search (regular expression)" value={typed} onChange={search} />
      <ComponentSelect detail={detail} value={component} />
      <ActionButton
        action={{ action: "log-level", topology: detail.summary.name, level: detail.log_level ? "default" : "debug" }}
      />
      <PauseButton paused={paused} onChange={setPaused} />
    </>
  );
  const note = (
    <>
      <LiveBadge connection={connection} paused={paused} />
      Level: {detail.log_level || "default"}
    </>
  );
  const waiting = lines.length === 0 && !connection.failure;
  return (
    <Card title="Logs" note={note} tools={tools}>
      <div class="card-body">
        <FailureNotice failure={connection.failure} />
        <SlotNotices notices={notices} />
      </div>
      {lines.length > 0 && <LineList lines={lines} />}
      {waiting && !connection.live && !paused && <Loading />}
      {waiting && connection.live && (
        <Empty icon="search" title={grep ? "No line matches the search" : "No output yet"}>
          New lines appear here as the topology writes them.
        </Empty>
      )}
    </Card>
  );
}
