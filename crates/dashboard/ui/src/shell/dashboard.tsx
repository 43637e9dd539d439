// The frame around every page, and the stream that keeps it current.

import { useEffect, useErrorBoundary, useRef, useState } from "preact/hooks";
import { ActionProvider } from "../actions/provider";
import { useStream } from "../api/hooks";
import { apiUrl, type Result } from "../api/http";
import type { Cluster, Failure, Session, TopologyDetail } from "../api/types";
import { Empty, Loading, PageHeader } from "../components/layout";
import { FailureNotice, Message, Notice } from "../components/notice";
import { clock, sentence } from "../format";
import { Alerts } from "../pages/alerts";
import { Events } from "../pages/events";
import { Masters } from "../pages/masters";
import { Overview } from "../pages/overview";
import { PipelineEditor } from "../pages/pipeline";
import { Query } from "../pages/query";
import { Results } from "../pages/results";
import { ResultDetail } from "../pages/results/detail";
import { Topology } from "../pages/topology";
import { Workers } from "../pages/workers";
import { editorToken, href, type Route, topologyHref, useRoute } from "../router";
import { SessionContext, useIsLocal } from "./session";
import { Sidebar } from "./sidebar";

interface Live {
  cluster: Cluster | null;
  topology: TopologyDetail | null;
  /** The requested topology does not exist. */
  missing: boolean;
  /** Set from a failure until data arrives again. */
  failure: Failure | null;
}

/** A master without a leader receives no heartbeats, so it cannot tell whether a topology is healthy. */
function withKnownHealth<T extends Pick<TopologyDetail, "summary">>(topology: T, stale: boolean): T {
  return stale ? { ...topology, summary: { ...topology.summary, health: "unknown" } } : topology;
}

/** Follows the cluster, and the topology `name` for as long as it exists. */
function useLive(name: string | undefined): Live {
  const [cluster, setCluster] = useState<Cluster | null>(null);
  const [topology, setTopology] = useState<TopologyDetail | null>(null);
  const [absent, setAbsent] = useState<string | undefined>(undefined);
  const [failure, setFailure] = useState<Failure | null>(null);
  const missing = name !== undefined && name === absent;
  useStream(apiUrl(["stream"], { topology: missing ? null : name }), {
    cluster: (next) => {
      setCluster({ ...next, topologies: next.topologies.map((it) => withKnownHealth(it, next.status.stale)) });
      setFailure(null);
      setAbsent(next.topologies.some((it) => it.summary.name === name) ? undefined : name);
    },
    topology: (next) => setTopology(withKnownHealth(next, next.stale)),
    failure: (next) => (name && !missing && [400, 404].includes(next.status) ? setAbsent(name) : setFailure(next)),
  });
  return { cluster, topology: topology?.summary.name === name ? topology : null, missing, failure };
}

function NotFound({ title, text }: { title: string; text: string }) {
  return (
    <>
      <PageHeader title={title} />
      <div class="card">
        <Empty icon="search" title={text}>
          <a href={href([])}>Go to the overview</a>
        </Empty>
      </div>
    </>
  );
}

function Page({ route, live }: { route: Route; live: Live }) {
  const local = useIsLocal();
  const [error] = useErrorBoundary();
  const { cluster, topology } = live;
  const [section = "", name, tab = ""] = route.path;
  const only = local && section === "" ? cluster?.topologies[0]?.summary.name : undefined;
  useEffect(() => {
    if (only) location.replace(topologyHref(only));
  }, [only]);

  if (error) {
    return (
      <Notice tone="red" title="This page failed to render" alert>
        Reload it. If the error returns, report it: <code>{String(error)}</code>
      </Notice>
    );
  }
  if (section === "topologies" && name) {
    if (live.missing) return <NotFound title={name} text="This topology does not exist, or has been killed" />;
    return topology ? <Topology detail={topology} tab={tab} query={route.query} /> : <Loading />;
  }
  if (local && (section === "query" || (section === "" && cluster && !only))) return <Query token={editorToken()} />;
  if (!cluster || only) return <Loading />;
  if (section === "") return <Overview cluster={cluster} query={route.query} />;
  if (section === "editor" && !local) return <PipelineEditor name={name} />;
  if (section === "results" && name && tab) {
    return <ResultDetail key={tab} pipeline={name} name={tab} now={cluster.at_ms} query={route.query} />;
  }
  if (section === "results" && !name) return <Results now={cluster.at_ms} query={route.query} />;
  if (section === "alerts") return <Alerts />;
  if (section === "workers" && !local) return <Workers cluster={cluster} query={route.query} />;
  if (section === "masters" && !local) return <Masters cluster={cluster} />;
  if (section === "events" && !local) return <Events now={cluster.at_ms} query={route.query} />;
  return <NotFound title="Not found" text="There is no page at this address" />;
}

function ConnectionNotice({ live: { failure, cluster } }: { live: Live }) {
  if (failure) {
    return (
      <Notice tone="amber" title={failure.retry ? "Disconnected. Reconnecting…" : "Disconnected"} alert>
        <Message text={sentence(failure.cause)} />. {cluster && `This page shows data from ${clock(cluster.at_ms)}.`}
      </Notice>
    );
  }
  if (!cluster?.status.stale) return null;
  return (
    <Notice tone="amber" title="The masters have no leader" alert>
      This page shows the local state of {cluster.status.answered_by}, which may be out of date. Changes need a leader.
    </Notice>
  );
}

function Frame({ session, route, live }: { session: Session; route: Route; live: Live }) {
  const main = useRef<HTMLElement>(null);
  const page = route.path.slice(0, 2).join("/");
  const shown = useRef(page);
  useEffect(() => {
    if (shown.current === page) return;
    shown.current = page;
    scrollTo(0, 0);
    main.current?.focus({ preventScroll: true });
  }, [page]);

  return (
    <ActionProvider>
      <div class="shell">
        <Sidebar
          session={session}
          route={route}
          cluster={live.cluster}
          topology={live.topology}
          connected={live.failure === null}
          onSkip={() => main.current?.focus()}
        />
        <main ref={main} tabIndex={-1}>
          <ConnectionNotice live={live} />
          <div class={live.failure ? "page outdated" : "page"}>
            <Page key={page} route={route} live={live} />
          </div>
        </main>
      </div>
    </ActionProvider>
  );
}

/** Opens the stream while the session is still loading, which saves the first view a round trip. */
export function Dashboard({ session }: { session: Result<Session> | null }) {
  const route = useRoute();
  const live = useLive(route.path[0] === "topologies" ? route.path[1] : undefined);
  if (!session?.value) {
    return (
      <main class="gate">
        <h1 class="visually-hidden">Squall</h1>
        {session ? <FailureNotice failure={session.failure} /> : <Loading />}
      </main>
    );
  }
  return (
    <SessionContext.Provider value={session.value}>
      <Frame session={session.value} route={route} live={live} />
    </SessionContext.Provider>
  );
}
