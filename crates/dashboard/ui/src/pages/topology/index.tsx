// A topology's header, actions and tabs.

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { ActionButton } from "../../actions/provider";
import type { TopologyDetail, Upgrade } from "../../api/types";
import { Icon } from "../../components/icon";
import { Empty, PageHeader } from "../../components/layout";
import { Concerns, Notice } from "../../components/notice";
import { Ago, HealthBadge, StateBadge } from "../../components/status";
import { clock, plural } from "../../format";
import { href, topologyHref } from "../../router";
import { useCanOperate, useIsLocal } from "../../shell/session";
import { ResultsTab } from "../results/list";
import { CheckpointsTab } from "./checkpoints";
import { Definition } from "./definition";
import { Errors } from "./errors";
import { Metrics } from "./history";
import { Logs } from "./logs";
import { Placement } from "./placement";
import { ScalingTab } from "./scaling";
import { Summary } from "./summary";
import { Versions } from "./versions";
import { Views } from "./views";

interface TopologyProps {
  detail: TopologyDetail;
  tab: string;
  query: URLSearchParams;
}

interface Tab {
  path: string;
  title: string;
  count?: number;
  content: ComponentChildren;
}

function tabsOf({ detail, tab, query }: TopologyProps, local: boolean): Tab[] {
  const checkpoints = { path: "checkpoints", title: "Checkpoints", content: <CheckpointsTab detail={detail} /> };
  const everywhere = [
    { path: "", title: "Graph", content: <Summary detail={detail} query={query} /> },
    { path: "views", title: "Views", count: detail.views.length, content: <Views detail={detail} /> },
    { path: "results", title: "Results", content: <ResultsTab detail={detail} /> },
    { path: "definition", title: "Definition", content: <Definition detail={detail} /> },
    { path: "metrics", title: "Metrics", content: <Metrics detail={detail} query={query} /> },
    { path: "errors", title: "Errors", count: detail.errors.length, content: <Errors detail={detail} query={query} /> },
    // No slot reports checkpoints while their coordinator restarts.
    ...(detail.checkpoints || tab === "checkpoints" ? [checkpoints] : []),
  ];
  const changes = detail.scaling?.advice.filter((it) => it.recommended !== it.executors).length;
  const onCluster = [
    { path: "scaling", title: "Scaling", count: changes, content: <ScalingTab detail={detail} query={query} /> },
    { path: "placement", title: "Placement", content: <Placement detail={detail} /> },
    { path: "versions", title: "Versions", content: <Versions detail={detail} query={query} /> },
    { path: "logs", title: "Logs", content: <Logs detail={detail} query={query} /> },
  ];
  return local ? everywhere : [...everywhere, ...onCluster];
}

function Actions({ detail }: { detail: TopologyDetail }) {
  const { name: topology, state } = detail.summary;
  if (state === "killed") return null;
  if (state === "finished") return <ActionButton action={{ action: "kill", topology }} icon="stop" />;
  if (state === "restored") {
    return (
      <>
        <ActionButton action={{ action: "activate", topology }} icon="play" />
        <ActionButton action={{ action: "kill", topology }} icon="stop" />
      </>
    );
  }
  const active = state === "active";
  return (
    <>
      <ActionButton
        action={{ action: active ? "deactivate" : "activate", topology }}
        icon={active ? "pause" : "play"}
      />
      <ActionButton
        action={{ action: "rebalance", topology, evenly: true }}
        icon="balance"
        nodes={detail.graph.nodes}
      />
      <ActionButton action={{ action: "restart", topology }} icon="undo" />
      <ActionButton action={{ action: "kill", topology }} icon="stop" />
    </>
  );
}

/** Describes an upgrade. Its version is the new one before the switch, and the old one after it. */
function upgradeText({ stage, version }: Upgrade, current: number): string {
  const stages: Record<string, string> = {
    prepare: `Starting version ${version}`,
    drain: `Finishing the rows in flight before switching to version ${version}`,
    hand: `Transferring state to version ${version}`,
    return: `Stopping version ${version} before version ${current} resumes`,
  };
  return stages[stage] ?? `Version ${version} is on standby in case version ${current} fails`;
}

/** Describes a change that is in progress. */
function Progress({ detail: { upgrade, moving, stops_at, summary } }: { detail: TopologyDetail }) {
  if (stops_at) return <Notice tone="amber" title={`Stopping by ${clock(Date.parse(stops_at))}`} />;
  if (upgrade) {
    return (
      <Notice tone="accent" title={upgradeText(upgrade, summary.version)}>
        See <a href={topologyHref(summary.name, "placement")}>the placement of both versions</a>.
      </Notice>
    );
  }
  return moving ? <Notice tone="accent" title="Executors are migrating" /> : null;
}

/** Summarises the sinks' guarantees. Without them, only the way in which tuples are tracked is known. */
function deliveryText({ guarantees, checkpoints, delivery }: TopologyDetail): string {
  const levels = [...new Set(guarantees.map((it) => it.level))];
  if (levels.length > 1) return "guarantees differ by sink";
  return levels[0] ?? (checkpoints ? "with checkpoints" : delivery.replaceAll("-", " "));
}

export function Topology(props: TopologyProps) {
  const { detail, tab } = props;
  const { name, health, state, version, submitted_at, submitted_by, release, group, has_text } = detail.summary;
  const local = useIsLocal();
  const editable = useCanOperate() && has_text && state !== "killed";
  const tabs = tabsOf(props, local);
  // On a narrow screen, the current tab may be outside the visible part of the row.
  const row = useRef<HTMLElement>(null);
  useEffect(() => {
    const link = row.current?.querySelector<HTMLElement>("[aria-current]");
    if (link && tab) row.current?.scrollTo({ left: link.offsetLeft - row.current.clientWidth / 2 });
  }, [tab]);
  const badges = (
    <>
      <HealthBadge health={health} />
      {state !== "active" && <StateBadge state={state} />}
    </>
  );
  const note = (
    <>
      {local ? "Local run" : `Version ${version}`} · {deliveryText(detail)} ·{" "}
      {plural(detail.summary.executors, "executor")} · {local ? "started" : "submitted"}{" "}
      <Ago at={submitted_at} now={detail.at_ms} />
      {!local && submitted_by && ` by ${submitted_by}`}
      {release && ` · Squall ${release}`}
      {group && ` · group ${group}`}
    </>
  );
  return (
    <>
      <PageHeader title={name} badges={badges} note={note}>
        {editable && (
          <a class="button" href={href(["editor", name])}>
            <Icon name="code" />
            Edit
          </a>
        )}
        {!local && <Actions detail={detail} />}
      </PageHeader>
      <nav ref={row} class="tabs" aria-label="Topology">
        {tabs.map(({ path, title, count }) => (
          <a key={path} href={topologyHref(name, path)} aria-current={path === tab ? "page" : undefined}>
            {title}
            {!!count && <span class={`badge tone-${path === "errors" ? "red" : "unknown"}`}>{count}</span>}
          </a>
        ))}
      </nav>
      <Concerns concerns={detail.concerns} subject={`topology ${name}`} />
      <Progress detail={detail} />
      {tabs.find((it) => it.path === tab)?.content ?? <Empty icon="search" title="There is no page at this address" />}
    </>
  );
}
