// Hooks that load data for as long as a component is mounted and its browser tab is visible.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { apiUrl, type Reader, request } from "./http";
import { follow, type Handlers } from "./stream";
import type { Definition, Failure, TopologyDetail } from "./types";

export interface Connection {
  live: boolean;
  /** The reason the last connection ended, until the next one opens. */
  failure: Failure | null;
}

const RETRY_MS = 2000;
const CONNECTING: Connection = { live: false, failure: null };

function useVisible(): boolean {
  const [visible, setVisible] = useState(!document.hidden);
  useEffect(() => {
    const update = () => setVisible(!document.hidden);
    document.addEventListener("visibilitychange", update);
    return () => document.removeEventListener("visibilitychange", update);
  }, []);
  return visible;
}

/** Follows a stream. Hidden tabs disconnect, which stops their taps and frees the browser's few connections per host. */
export function useStream(url: string | null, handlers: Handlers): Connection {
  const [connection, setConnection] = useState(CONNECTING);
  const visible = useVisible();
  const latest = useRef(handlers);
  latest.current = handlers;
  useLayoutEffect(() => {
    if (url === null || !visible) return;
    const stop = new AbortController();
    const tracked = (): Handlers => ({
      ...latest.current,
      open: () => {
        setConnection({ live: true, failure: null });
        latest.current.open?.();
      },
      failure: (failure) => {
        setConnection({ live: false, failure });
        latest.current.failure?.(failure);
      },
    });
    follow(url, tracked, stop.signal);
    return () => {
      stop.abort();
      setConnection(CONNECTING);
    };
  }, [url, visible]);
  return connection;
}

/** Fetches `url` repeatedly, or once without `intervalMs`. The last value stays available after a failure. */
export function usePoll<T>(url: string, intervalMs?: number, read?: Reader<T>): { value?: T; failure?: Failure } {
  const [state, setState] = useState<{ url: string; value?: T; failure?: Failure }>({ url });
  const visible = useVisible();
  useLayoutEffect(() => {
    if (!visible) return;
    let stopped = false;
    const poll = async () => {
      if (stopped) return;
      const { value, failure } = await request<T>("GET", url, undefined, { read });
      if (stopped) return;
      setState((old) => ({ url, failure, value: value ?? (old.url === url ? old.value : undefined) }));
      if (intervalMs || failure?.retry) setTimeout(poll, intervalMs ?? RETRY_MS);
    };
    poll();
    return () => {
      stopped = true;
    };
  }, [url, intervalMs, read, visible]);
  return state.url === url ? state : {};
}

/** Loads a topology's current definition. The fragment, which never reaches the server, reloads it after a change. */
export function useDefinition({ summary: { name, version, submitted_at } }: TopologyDetail) {
  return usePoll<Definition>(`${apiUrl(["topologies", name, "definition"])}#${version}-${submitted_at}`);
}
