// The cluster's health and its topologies.

import { usePoll } from "../api/hooks";
import { apiUrl } from "../api/http";
import type { Alerts, Cluster, TopologyOverview } from "../api/types";
import { SearchBox, Snippet } from "../components/controls";
import { Icon } from "../components/icon";
import { Card, Empty, PageHeader, Stat } from "../components/layout";
import { Concerns, Notice, worstFirst } from "../components/notice";
import { Sparkline } from "../components/sparkline";
import { HEALTH_LABELS, HealthBadge, StateBadge } from "../components/status";
import { type Column, numberColumn, Table } from "../components/table";
import { bytes, compact, cores, NONE, nanos, number, plural, rate } from "../format";
import { href, setQuery, topologyHref } from "../router";
import { useCanOperate } from "../shell/session";

const ALERTS_POLL_MS = 5000;

const COLUMNS: Column<TopologyOverview>[] = [
  {
    title: "Name",
    sort: ({ summary }) => summary.name,
    cell: ({ summary }) => (
      <>
        <a class="strong" href={topologyHref(summary.name)}>
          {summary.name}
        </a>
        {summary.group && <span class="muted small"> in {summary.group}</span>}
        <div class="muted small">
          Version {summary.version}
          {summary.release && ` · Squall ${summary.release}`}
        </div>
      </>
    ),
  },
  {
    title: "Status",
    cell: ({ summary }) => (
      <span class="badges">
        <HealthBadge health={summary.health} />
        {summary.state !== "active" && <StateBadge state={summary.state} />}
      </span>
    ),
  },
  numberColumn("Throughput", (it) => it.emitted_per_s, rate, "Rows that the spouts emit"),
  {
    title: "Trend",
    hint: "Throughput over up to five minutes",
    cell: (it) => <Sparkline values={it.sparkline} label="Throughput history" />,
  },
  numberColumn("Lag", (it) => it.lag, compact, "Input that is unread, or read but not yet committed"),
  {
    title: "Rejected",
    hint: "Bad records that are rejected or skipped",
    kind: "number",
    sort: (it) => it.rejected,
    cell: ({ summary, rejected, rejected_per_s }) => (
      <>
        <div class={rejected_per_s ? "text-red" : undefined}>{rate(rejected_per_s)}</div>
        {!!rejected && (
          <a class="small" href={topologyHref(summary.name, "errors")}>
            {compact(rejected)} in total
          </a>
        )}
      </>
    ),
  },
  numberColumn("Failed", (it) => it.failed_per_s, rate, "Rows that fail or time out"),
  numberColumn("p99", (it) => it.complete_p99_ns, nanos, "Time from a spout's emit to its ack"),
  numberColumn("CPU", (it) => it.summary.usage?.cpu_percent, cores),
  numberColumn("Memory", (it) => it.summary.usage?.memory_bytes, bytes),
  {
    title: "Views",
    cell: ({ summary, views }) =>
      views.length > 0 && (
        <a class="badges" href={topologyHref(summary.name, "views")}>
          <Icon name="chart" />
          {plural(views.length, "view")}
        </a>
      ),
  },
];

function FiringAlerts() {
  const { value, failure } = usePoll<Alerts>(apiUrl(["alerts"]), ALERTS_POLL_MS);
  const firing = failure ? undefined : value;
  const link = <a href={href(["alerts"])}>{firing?.incomplete.length ? "Some may be missing" : "Show the list"}</a>;
  return <Stat label="Alerts firing" value={number(firing?.total)} bad={!!firing?.total} note={link} />;
}

function Topologies({ topologies, filter }: { topologies: TopologyOverview[]; filter: string }) {
  if (topologies.length === 0) {
    return (
      <Card title="Topologies">
        <Empty icon="graph" title="No topologies yet">
          Submit a pipeline file or a program, and it appears here.
          <Snippet text="squall submit examples/traffic.toml" />
        </Empty>
      </Card>
    );
  }

  const wanted = filter.trim().toLowerCase();
  // States match by prefix, so that "healthy" does not find "unhealthy".
  const matches = ({ summary: { name, group, release, state, health } }: TopologyOverview) =>
    [name, group].some((text) => text.toLowerCase().includes(wanted)) ||
    [release, state, HEALTH_LABELS[health]].some((text) => text.toLowerCase().startsWith(wanted));
  const shown = topologies.filter(matches).toSorted((a, b) => worstFirst(a.summary, b.summary));
  const search = <SearchBox label="Filter topologies" value={filter} onChange={(q) => setQuery({ q })} />;
  return (
    <Card title="Topologies" note={wanted && `${shown.length} of ${topologies.length}`} tools={search}>
      {shown.length === 0 ? (
        <Empty icon="search" title="No topology matches the filter" />
      ) : (
        <Table label="Topologies" columns={COLUMNS} rows={shown} rowKey={(it) => it.summary.name} />
      )}
    </Card>
  );
}

export function Overview({ cluster, query }: { cluster: Cluster; query: URLSearchParams }) {
  const { status, topologies } = cluster;
  const canOperate = useCanOperate();
  const slots = cluster.workers.reduce((sum, it) => sum + (it.state === "alive" ? it.slots - it.slots_used : 0), 0);
  // Only a leader receives heartbeats and metrics.
  const known = !status.stale;
  const total = (key: "emitted_per_s" | "lag" | "rejected" | "rejected_per_s") =>
    known ? topologies.reduce((sum, it) => sum + (it[key] ?? 0), 0) : null;
  const lagging = topologies.filter((it) => it.lag).length;
  const outOf = (part: number, whole: number) => ({ value: `${part} of ${whole}`, bad: part < whole });
  return (
    <>
      <PageHeader title="Overview" badges={<HealthBadge health={status.health} />}>
        {canOperate && (
          <a class="button" href={href(["editor"])}>
            <Icon name="plus" />
            New pipeline
          </a>
        )}
      </PageHeader>
      {status.concerns.length === 0 && status.health === "green" && <Notice tone="green" title="No problems found" />}
      <Concerns concerns={status.concerns} />
      <dl class="stats">
        <Stat
          label="Throughput"
          value={rate(total("emitted_per_s"))}
          note={`from ${plural(topologies.length, "topology", "topologies")}`}
        />
        <Stat
          label="Lag"
          value={compact(total("lag"))}
          note={known && `in ${plural(lagging, "topology", "topologies")}`}
        />
        <Stat
          label="Rejected"
          value={rate(total("rejected_per_s"))}
          bad={!!total("rejected_per_s")}
          note={known && `${compact(total("rejected"))} in total`}
        />
        <FiringAlerts />
        <Stat
          label="Executors placed"
          {...outOf(status.executors_placed, status.executors)}
          note={known ? `${plural(status.slots_running, "slot")} running` : undefined}
        />
        <Stat
          label="Workers alive"
          {...(known ? outOf(status.workers_alive, status.workers) : { value: NONE })}
          note={known ? plural(slots, "free slot") : "Unknown without a leader"}
        />
        <Stat
          label="Masters alive"
          {...outOf(status.masters_alive, status.masters)}
          note={status.leader ? `Leader: ${status.leader}` : "No leader"}
        />
      </dl>
      <Topologies topologies={topologies} filter={query.get("q") ?? ""} />
    </>
  );
}
