// Server-sent events with reconnection. `EventSource` hides error responses and has no back-off, so this uses `fetch`.

import { failureOf, parseJson, reportSignOut, UNREACHABLE } from "./http";
import type { Cluster, Event as ClusterEvent, Failure, LogBatch, TapBatch, TopologyDetail, ViewUpdate } from "./types";

/** A connection that sends nothing for this long, not even a ping, is replaced. */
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
  /** Called for each new connection, before its first data. */
  open?: () => void;
  failure?: (failure: Failure) => void;
};

/** Follows a stream until `signal` aborts or the server sends a failure that a retry cannot fix. */
export async function follow(url: string, handlers: () => Handlers, signal: AbortSignal): Promise<void> {
  let delay = FIRST_RETRY_MS;
  for (let isRetry = false; !signal.aborted; isRetry = true) {
    const start = performance.now();
    const failure = await connect(url, receiver(handlers, isRetry), signal);
    if (signal.aborted) return;
    reportSignOut(failure);
    handlers().failure?.(failure);
    if (!failure.retry) return;
    delay = performance.now() - start > LONGEST_RETRY_MS ? FIRST_RETRY_MS : Math.min(delay * 2, LONGEST_RETRY_MS);
    await new Promise((resolve) => setTimeout(resolve, delay));
  }
}

type Receiver = (name: string, data: unknown) => void;

/** A stream starts with a ping even if it is about to fail, so a retry counts as open only at its second event. */
function receiver(handlers: () => Handlers, isRetry: boolean): Receiver {
  let [events, isOpen] = [0, false];
  return (name, data) => {
    events++;
    if (!isOpen && (!isRetry || events > 1 || name !== "ping")) {
      isOpen = true;
      handlers().open?.();
    }
    handlers()[name as keyof Payloads]?.(data as never);
  };
}

/** Reads one connection, and returns the reason it ended. */
export async function connect(
  url: string,
  receive: Receiver,
  signal: AbortSignal,
  init?: RequestInit,
): Promise<Failure> {
  const connection = new AbortController();
  const close = () => connection.abort();
  signal.addEventListener("abort", close, { signal: connection.signal });
  let watchdog = setTimeout(close, STALL_MS);
  try {
    const response = await fetch(url, { ...init, cache: "no-store", signal: connection.signal });
    if (!response.ok || !response.body) return await failureOf(response);
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let buffer = "";
    for (let chunk = await reader.read(); !chunk.done && !signal.aborted; chunk = await reader.read()) {
      clearTimeout(watchdog);
      watchdog = setTimeout(close, STALL_MS);
      const messages = (buffer + chunk.value).split("\n\n");
      buffer = messages.pop() ?? "";
      for (const message of messages) {
        const name = field(message, "event");
        if (name === "failure") return parseJson(field(message, "data"));
        if (name) receive(name, parseJson(field(message, "data")));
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

function field(message: string, name: string): string {
  const lines = message.split("\n").filter((line) => line.startsWith(`${name}:`));
  return lines.map((line) => line.slice(name.length + 1).trim()).join("\n");
}
