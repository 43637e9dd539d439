// Requests to the JSON API. Paths are relative, so the dashboard also works under a proxy's path prefix.

import type { Failure } from "./types";

const TIMEOUT_MS = 30_000;

/** Dispatched on `window` when the server no longer accepts the session. */
export const SIGNED_OUT = "squall-signed-out";

/** The failure of a request that got no response. */
export const UNREACHABLE: Failure = {
  status: 0,
  code: "",
  cause: "cannot reach the server",
  next_step: "check that it is running, or open the dashboard of another master",
  retry: true,
};

export type Result<T> = { value: T; failure?: undefined } | { value?: undefined; failure: Failure };
export type Query = Record<string, string | number | null | undefined>;

/** Joins and escapes path segments, and appends the query parameters that have a value. */
export function pathOf(segments: string[], query: Query = {}): string {
  const present = Object.entries(query).flatMap(([key, value]) =>
    value === undefined || value === null || value === "" ? [] : [[key, String(value)]],
  );
  const search = present.length > 0 ? `?${new URLSearchParams(present)}` : "";
  return segments.map(encodeURIComponent).join("/") + search;
}

export function apiUrl(segments: string[], query?: Query): string {
  return `api/v1/${pathOf(segments, query)}`;
}

/** Turns the bidirectional controls in JSON into visible escapes, because they would reorder the text after them. */
export function escapeControls(json: string): string {
  const visible = (control: string): string => `\\\\u${control.charCodeAt(0).toString(16)}`;
  return json.replace(/[\u202a-\u202e\u2066-\u2069]/g, visible);
}

/** Parses a response for display. */
export function parseJson<T>(json: string): T {
  return JSON.parse(escapeControls(json));
}

/** Reads an error response, which may come from a proxy instead of Squall. */
export async function failureOf(response: Response): Promise<Failure> {
  const parsed = response.text().then(parseJson<Failure | null>);
  const body = await parsed.catch(() => null);
  if (typeof body?.cause === "string") return body;
  const { status } = response;
  return { status, code: "", cause: `the server answered with HTTP ${status}`, next_step: "", retry: status >= 500 };
}

/** Tells the app to show the sign-in page if `failure` means that the session has ended. */
export function reportSignOut(failure: Failure): void {
  if (failure.status === 401) dispatchEvent(new Event(SIGNED_OUT));
}

/** Returns the options of a request with an optional JSON body and bearer token. */
export function requestInit(method: string, body?: unknown, token?: string): RequestInit {
  const headers = new Headers();
  if (body !== undefined) headers.set("content-type", "application/json");
  if (token) headers.set("authorization", `Bearer ${token}`);
  return { method, headers, body: JSON.stringify(body) };
}

/** Reads the body of a successful response. */
export type Reader<T> = (response: Response) => Promise<T>;

interface RequestOptions<T> {
  /** Replaces the session's cookie. */
  token?: string;
  timeoutMs?: number;
  /** Leaves bidirectional controls as they are, for text that is sent back to the server. */
  verbatim?: boolean;
  /** Replaces the parsing of the whole body as JSON. */
  read?: Reader<T>;
}

/** Sends a request. Never rejects. */
export async function request<T>(
  method: string,
  url: string,
  body?: unknown,
  options: RequestOptions<T> = {},
): Promise<Result<T>> {
  const { token, timeoutMs = TIMEOUT_MS, verbatim, read } = options;
  const parse = verbatim ? JSON.parse : parseJson<T>;
  try {
    const response = await fetch(url, { ...requestInit(method, body, token), signal: AbortSignal.timeout(timeoutMs) });
    if (response.ok && read) return { value: await read(response) };
    if (response.ok) return { value: parse(response.status === 204 ? "null" : await response.text()) };
    const failure = await failureOf(response);
    if (!token) reportSignOut(failure);
    return { failure };
  } catch {
    return { failure: UNREACHABLE };
  }
}
