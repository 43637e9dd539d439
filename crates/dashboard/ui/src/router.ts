// Routes live in the URL's fragment, so every page has a link and the server needs to know none of them.

import { useLayoutEffect, useState } from "preact/hooks";
import { pathOf, type Query } from "./api/http";

const EDITOR_TOKEN = "squall-editor-token";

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

/** Returns the current route. A token moves from the address to storage, so that a shared link does not carry it. */
function currentRoute(): Route {
  const [segments = "", ...rest] = location.hash.slice(1).split("?");
  const [path, query] = [segments.split("/").filter(Boolean).map(decode), new URLSearchParams(rest.join("?"))];
  const token = query.get("token");
  if (token !== null) {
    sessionStorage.setItem(EDITOR_TOKEN, token);
    query.delete("token");
    history.replaceState(null, "", href(path, Object.fromEntries(query)));
  }
  return { path, query };
}

/** Returns the query editor's token, if this browser tab was opened with one. */
export function editorToken(): string | null {
  return sessionStorage.getItem(EDITOR_TOKEN);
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

export function resultHref(pipeline: string, name: string): string {
  return href(["results", pipeline, name]);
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
