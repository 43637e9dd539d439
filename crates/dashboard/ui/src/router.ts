// Routes live in the URL's fragment, so every page has a link and the server needs to know none of them.

import { useLayoutEffect, useState } from "preact/hooks";
import { pathOf, type Query } from "./api/http";

export interface Route {
  path: string[];
  query: URLSearchParams;
}

function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function currentRoute(): Route {
  const [path = "", ...query] = location.hash.slice(1).split("?");
  return { path: path.split("/").filter(Boolean).map(decode), query: new URLSearchParams(query.join("?")) };
}

export function useRoute(): Route {
  const [route, setRoute] = useState(currentRoute);
  useLayoutEffect(() => {
    const update = () => setRoute(currentRoute());
    addEventListener("hashchange", update);
    return () => removeEventListener("hashchange", update);
  }, []);
  return route;
}

export function href(path: string[], query?: Query): string {
  return `#/${pathOf(path, query)}`;
}

export function topologyHref(name: string, tab = "", query?: Query): string {
  return href(["topologies", name, ...(tab ? [tab] : [])], query);
}

/** Returns the page about a subject such as `topology word-count`, if there is one. */
export function subjectHref(subject: string): string | null {
  const [kind, name] = subject.split(" ");
  if (kind === "topology" && name) return topologyHref(name);
  return kind === "worker" || kind === "master" ? href([`${kind}s`]) : null;
}

/** Changes query parameters of the current route without adding a history entry. */
export function setQuery(changes: Query): void {
  const { path, query } = currentRoute();
  history.replaceState(null, "", href(path, { ...Object.fromEntries(query), ...changes }));
  dispatchEvent(new HashChangeEvent("hashchange"));
}
