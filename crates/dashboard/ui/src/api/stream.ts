// Server-sent events with reconnection. `EventSource` hides error responses and keep-alives, so this uses `fetch`.

import { failureOf, parseJson, reportSignOut, UNREACHABLE } from "./http";
import type { Cluster, Event as ClusterEvent, Failure, LogBatch, TapBatch, TopologyDetail, ViewUpdate } from "./types";

/** A connection that sends nothing for this long, not even a keep-alive, is replaced. */
const STALL_MS = 12_000;
const FIRST_RETRY_MS = 250;
const LONGEST_RETRY_MS = 3000;

interface Payloads {
  cluster: Cluster;
  topology: TopologyDetail;
  events: ClusterEvent[];
  logs: LogBatch;
  view: ViewUpdate;
  tap: TapBatch;
}

export type Handlers = { [Name in keyof Payloads]?: (data: Payloads[Name]) => void } & {
  /** Called for each new connection, before its first event. */
  open?: () => void;
  failure?: (failure: Failure) => void;
};

/** Follows a stream until `signal` aborts or the server sends a failure that a retry cannot fix. */
export async function follow(url: string, handlers: () => Handlers, signal: AbortSignal): Promise<void> {
  let delay = FIRST_RETRY_MS;
  while (!signal.aborted) {
    const start = performance.now();
    const failure = await connect(url, handlers, signal);
    if (signal.aborted) return;
    reportSignOut(failure);
    handlers().failure?.(failure);
    if (!failure.retry) return;
    delay = performance.now() - start > LONGEST_RETRY_MS ? FIRST_RETRY_MS : Math.min(delay * 2, LONGEST_RETRY_MS);
    await new Promise((resolve) => setTimeout(resolve, delay));
  }
}

/** Reads one connection, and returns the reason it ended. */
async function connect(url: string, handlers: () => Handlers, signal: AbortSignal): Promise<Failure> {
  const connection = new AbortController();
  const close = () => connection.abort();
  let watchdog = setTimeout(close, STALL_MS);
  try {
    const response = await fetch(url, { cache: "no-store", signal: AbortSignal.any([signal, connection.signal]) });
    if (!response.ok || !response.body) return await failureOf(response);
    handlers().open?.();
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let buffer = "";
    for (let chunk = await reader.read(); !chunk.done && !signal.aborted; chunk = await reader.read()) {
      clearTimeout(watchdog);
      watchdog = setTimeout(close, STALL_MS);
      const messages = (buffer + chunk.value).split("\n\n");
      buffer = messages.pop() ?? "";
      for (const message of messages) {
        const failure = dispatch(message, handlers());
        if (failure) return failure;
      }
    }
    return UNREACHABLE;
  } catch {
    return UNREACHABLE;
  } finally {
    clearTimeout(watchdog);
    close();
  }
}

/** Passes a message to its handler, or returns it if it is a failure. */
function dispatch(message: string, handlers: Handlers): Failure | null {
  const lines = message.split("\n");
  const field = (name: string) => lines.filter((line) => line.startsWith(name)).map((line) => line.slice(name.length));
  const name = field("event:")[0]?.trim();
  if (!name) return null;
  const data = parseJson(field("data:").join("\n"), name === "view" || name === "tap");
  if (name === "failure") return data as Failure;
  handlers[name as keyof Payloads]?.(data as never);
  return null;
}
