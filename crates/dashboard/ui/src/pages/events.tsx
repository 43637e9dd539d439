// The cluster's events, newest first.

import { useState } from "preact/hooks";
import { useStream } from "../api/hooks";
import { apiUrl } from "../api/http";
import type { Event } from "../api/types";
import { SearchBox } from "../components/controls";
import { Empty, Loading, PageHeader } from "../components/layout";
import { FailureNotice, Message } from "../components/notice";
import { Ago, Badge, LiveBadge, type Tone } from "../components/status";
import { type Column, Table } from "../components/table";
import { dateTime } from "../format";
import { setQuery, subjectHref } from "../router";

const KEPT = 5000;

function toneOf(kind: string): Tone {
  if (/dead|lost|denied|fail|crash|quarantin/.test(kind)) return "red";
  return /kill|drain|suspect|roll|deactivat/.test(kind) ? "amber" : "unknown";
}

function columns(now: number): Column<Event>[] {
  return [
    {
      title: "Time",
      cell: (it) => (
        <>
          {dateTime(Date.parse(it.at))}
          <div class="muted small">
            <Ago at={it.at} now={now} />
          </div>
        </>
      ),
    },
    { title: "Event", kind: "text", cell: (it) => <Message text={it.text} /> },
    { title: "Kind", cell: (it) => <Badge tone={toneOf(it.kind)}>{it.kind}</Badge> },
    {
      title: "Subject",
      cell: ({ subject }) => {
        const link = subjectHref(subject);
        return link ? <a href={link}>{subject}</a> : subject;
      },
    },
    {
      title: "Actor",
      cell: (it) => (
        <>
          {it.actor}
          <div class="muted small">{it.origin}</div>
        </>
      ),
    },
  ];
}

/** Adds a batch, which repeats earlier events after a reconnection. One revision can have several events. */
function merge(events: Event[], batch: Event[]): Event[] {
  const key = (it: Event) => JSON.stringify([it.revision, it.kind, it.subject, it.text]);
  const oldest = batch[0]?.revision ?? Number.POSITIVE_INFINITY;
  const known = new Set(events.filter((it) => it.revision >= oldest).map(key));
  const added = batch.filter((it) => !known.has(key(it))).reverse();
  return [...added, ...events].sort((a, b) => b.revision - a.revision).slice(0, KEPT);
}

export function Events({ now, query }: { now: number; query: URLSearchParams }) {
  const [events, setEvents] = useState<Event[] | null>(null);
  const connection = useStream(apiUrl(["events"]), { events: (batch) => setEvents((old) => merge(old ?? [], batch)) });
  const filter = query.get("q") ?? "";
  const matches = (it: Event) =>
    `${it.kind} ${it.subject} ${it.text} ${it.actor}`.toLowerCase().includes(filter.toLowerCase());
  const shown = events?.filter(matches);
  return (
    <>
      <PageHeader
        title="Events"
        note={
          <>
            Recent events, newest first. <code>squall events</code> also lists older ones.
          </>
        }
        badges={<LiveBadge connection={connection} />}
      >
        <SearchBox label="Filter events" value={filter} onChange={(q) => setQuery({ q })} />
      </PageHeader>
      {!connection.failure?.retry && <FailureNotice failure={connection.failure} />}
      <div class="card">
        {!shown && <Loading />}
        {shown?.length === 0 && (
          <Empty icon="events" title={filter ? "No event matches the filter" : "No events yet"} />
        )}
        {!!shown?.length && <Table label="Events" columns={columns(now)} rows={shown} />}
      </div>
    </>
  );
}
