// Navigation, the connection state and the user's settings.

import { useLayoutEffect, useState } from "preact/hooks";
import { apiUrl, request, SIGNED_OUT } from "../api/http";
import type { Cluster, Failure, Session, TopologyDetail } from "../api/types";
import { Dialog, IconButton } from "../components/controls";
import { Icon } from "../components/icon";
import { FailureNotice, worstFirst } from "../components/notice";
import { HEALTH_LABELS } from "../components/status";
import { editorToken, href, type Route, topologyHref } from "../router";
import { toggleTheme, useTheme } from "../theme";
import { type Destination, Palette } from "./palette";

const SECTIONS = [
  { title: "Overview", path: "", icon: "overview" },
  { title: "Results", path: "results", icon: "table" },
  { title: "Alerts", path: "alerts", icon: "warning" },
  { title: "Workers", path: "workers", icon: "workers" },
  { title: "Masters", path: "masters", icon: "masters" },
  { title: "Events", path: "events", icon: "events" },
] as const;
const QUERY = { title: "Query", path: "query", icon: "code" } as const;
const TOPOLOGIES_SHOWN = 10;

interface SidebarProps {
  session: Session;
  route: Route;
  cluster: Cluster | null;
  topology: TopologyDetail | null;
  connected: boolean;
  onSkip: () => void;
}

function sectionsOf(session: Session) {
  if (session.mode !== "local") return SECTIONS;
  return [...(editorToken() ? [QUERY] : []), ...SECTIONS.filter(({ path }) => path === "results" || path === "alerts")];
}

function destinations({ session, cluster, topology }: SidebarProps): Destination[] {
  const pages = sectionsOf(session).map(({ title, path }) => ({ title, kind: "Page", href: href([path]) }));
  const topologies = (cluster?.topologies ?? []).flatMap(({ summary: { name }, views }) => [
    { title: name, kind: "Topology", href: topologyHref(name) },
    ...views.map((view) => ({ title: view.title, kind: `View of ${name}`, href: topologyHref(name, "views") })),
  ]);
  const components = (topology?.graph.nodes ?? []).map(({ component }) => ({
    title: component,
    kind: "Component",
    href: topologyHref(topology?.summary.name ?? "", "", { component }),
  }));
  const workers = (cluster?.workers ?? []).map(({ name }) => ({
    title: name,
    kind: "Worker",
    href: href(["workers"], { q: name }),
  }));
  return [...pages, ...topologies, ...components, ...workers];
}

function Search(props: SidebarProps) {
  const [open, setOpen] = useState(false);
  useLayoutEffect(() => {
    const onKey = (event: KeyboardEvent) => {
      if (event.key !== "k" || !(event.ctrlKey || event.metaKey)) return;
      event.preventDefault();
      setOpen(true);
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  return (
    <>
      <button type="button" class="button jump" aria-keyshortcuts="Control+K Meta+K" onClick={() => setOpen(true)}>
        <Icon name="search" />
        Go to…
        <kbd>{navigator.userAgent.includes("Mac") ? "⌘K" : "Ctrl K"}</kbd>
      </button>
      {open && <Palette destinations={destinations(props)} onClose={() => setOpen(false)} />}
    </>
  );
}

function SignOut() {
  const [failure, setFailure] = useState<Failure | null>(null);
  const signOut = async () => {
    const result = await request("DELETE", apiUrl(["session"]));
    if (result.failure) setFailure(result.failure);
    else dispatchEvent(new Event(SIGNED_OUT));
  };
  return (
    <>
      <IconButton icon="leave" label="Sign out" onClick={signOut} />
      {failure && (
        <Dialog label="Sign-out failed" onClose={() => setFailure(null)}>
          <div class="dialog-header">
            <h2>You are still signed in</h2>
            <IconButton icon="close" label="Close" onClick={() => setFailure(null)} />
          </div>
          <div class="dialog-body">
            <FailureNotice failure={failure} />
          </div>
        </Dialog>
      )}
    </>
  );
}

/** Returns the topologies to list: all of a few, or else the least healthy ones and the open one. */
function shortlist(topologies: Cluster["topologies"], open: string | undefined): Cluster["topologies"] {
  if (topologies.length <= TOPOLOGIES_SHOWN) return topologies;
  const sorted = topologies.toSorted((a, b) => worstFirst(a.summary, b.summary));
  return sorted.filter(({ summary }, index) => index < TOPOLOGIES_SHOWN || summary.name === open);
}

export function Sidebar(props: SidebarProps) {
  const { session, route, cluster, connected, onSkip } = props;
  const [section = "", name] = route.path;
  const dark = useTheme() === "dark";
  const topologies = cluster?.topologies ?? [];
  const identity = session.user ? `${session.user} · ${session.role}` : `Squall ${session.release}`;
  return (
    <header class="sidebar">
      <button type="button" class="button skip" onClick={onSkip}>
        Skip to content
      </button>
      <a class="brand" href={href([])}>
        <img src="icon.svg" alt="" width="26" height="26" />
        Squall
      </a>
      <Search {...props} />
      <nav aria-label="Main">
        {sectionsOf(session).map(({ title, path, icon }) => (
          <a key={path} href={href([path])} aria-current={section === path ? "page" : undefined}>
            <Icon name={icon} />
            {title}
          </a>
        ))}
        {topologies.length > 0 && <p>Topologies</p>}
        {shortlist(topologies, name).map(({ summary }) => (
          <a
            key={summary.name}
            href={topologyHref(summary.name)}
            aria-current={section === "topologies" && name === summary.name ? "page" : undefined}
          >
            <span class="truncate">{summary.name}</span>
            <span class={`dot tone-${summary.health}`} role="img" aria-label={HEALTH_LABELS[summary.health]} />
          </a>
        ))}
        {topologies.length > TOPOLOGIES_SHOWN && <a href={href([])}>All {topologies.length} topologies</a>}
      </nav>
      <div class="account">
        <div class="small">
          <div class="row">
            <span class={`dot tone-${connected ? "green" : "amber"}`} />
            {connected ? "Connected" : "Disconnected"}
          </div>
          <div class="muted truncate" title={identity}>
            {identity}
          </div>
        </div>
        <IconButton icon={dark ? "sun" : "moon"} label={dark ? "Light theme" : "Dark theme"} onClick={toggleTheme} />
        {session.auth_required && <SignOut />}
      </div>
    </header>
  );
}
